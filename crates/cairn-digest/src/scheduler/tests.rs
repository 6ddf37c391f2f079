use std::future::poll_fn;

use md5::Digest as _;
use proptest::prelude::*;

use super::*;

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

async fn digest(digests: &DigestThreads, body: &Bytes, piece_lengths: &[usize]) -> Finished {
    let mut digesting = digests.begin(true, true);
    let mut rest = body.clone();
    for length in piece_lengths.iter().cycle() {
        if rest.is_empty() {
            break;
        }
        digesting.update(&rest.split_to(rest.len().min(*length)));
        poll_fn(|context| digesting.poll_ready(context)).await;
    }
    poll_fn(|context| digesting.poll_finish(context)).await
}

/// Enables both algorithms regardless of the CPU.
fn start(threads: usize) -> DigestThreads {
    let level = Level::new();
    DigestThreads {
        md5: Pool::new(level, threads).unwrap(),
        sha256: Some(Pool::new(level, threads).unwrap()),
        sha256_bodies: Arc::new(()),
        sha256_unbatched_max: 0,
    }
}

proptest! {
    #![proptest_config(cairn_seeds::cases(24))]

    /// Many concurrent bodies of any length, in any pieces, with some cancelled in between.
    #[test]
    fn digests_match_a_reference_implementation(
        bodies in prop::collection::vec((0_usize..600_000, any::<u8>(), prop::collection::vec(1_usize..200_000, 1..5)), 1..20),
    ) {
        let digests = start(2);
        std::thread::scope(|scope| {
            for (length, seed, pieces) in &bodies {
                let digests = &digests;
                scope.spawn(move || {
                    let body: Bytes = (0..*length).map(|at| (at as u8) ^ ((at >> 8) as u8).wrapping_mul(31) ^ seed).collect();
                    let mut cancelled = digests.begin(true, true);
                    cancelled.update(&body);
                    drop(cancelled);
                    let Finished { md5, sha256 } = block_on(digest(digests, &body, pieces));
                    assert_eq!(md5.unwrap()[..], md5::Md5::digest(&body)[..]);
                    assert_eq!(sha256.unwrap()[..], sha2::Sha256::digest(&body)[..]);
                });
            }
        });
    }
}

#[test]
fn padding_is_right_at_every_length() {
    let digests = start(1);
    for length in 0..200 {
        let body = Bytes::from(vec![7; length]);
        let Finished { md5, sha256 } = block_on(digest(&digests, &body, &[63]));
        assert_eq!(md5.unwrap()[..], md5::Md5::digest(&body)[..], "{length}");
        assert_eq!(sha256.unwrap()[..], sha2::Sha256::digest(&body)[..], "{length}");
    }
}

#[test]
fn queued_bytes_are_bounded_and_released() {
    // Without threads, nothing drains the queue.
    let digests = start(0);
    let waiting = || digests.md5.0.waiting_bytes.load(Ordering::Relaxed);
    let has_capacity = |body: &mut BodyDigests| body.poll_ready(&mut Context::from_waker(Waker::noop())).is_ready();
    let submit = |body: &mut BodyDigests, bytes: usize| body.update(&Bytes::from(vec![0; bytes]));
    let mut few = digests.begin(true, false);
    submit(&mut few, HANDOVER_BYTES_MIN - 1);
    assert!(has_capacity(&mut few) && waiting() == 0);

    let mut many = Vec::new();
    while waiting() <= ALL_WAITING_BYTES_MAX {
        let mut body = digests.begin(true, false);
        submit(&mut body, WAITING_BYTES_MAX - 1);
        assert_eq!(has_capacity(&mut body), waiting() <= ALL_WAITING_BYTES_MAX);
        submit(&mut body, PIECE_BYTES_MIN);
        assert!(!has_capacity(&mut body));
        many.push(body);
    }
    // A body below the hand-over threshold must not block, because no thread would wake it.
    assert!(has_capacity(&mut few));
    submit(&mut few, PIECE_BYTES_MIN);
    assert!(!has_capacity(&mut few));
    drop((few, many));
    assert_eq!(waiting(), 0);
}

#[test]
fn sha256_is_batched_when_bodies_outnumber_cores() {
    let digests = DigestThreads { sha256_unbatched_max: 2, ..start(1) };
    let _others: Vec<_> = (0..5).map(|_| digests.begin(true, false)).collect();
    let one = digests.begin(true, true);
    let two = digests.begin(false, true);
    let three = digests.begin(false, true);
    assert_eq!([&one, &two, &three].map(BodyDigests::has_sha256), [false, false, true]);
    drop(two);
    assert!(digests.begin(true, true).has_sha256());
    drop(one);
    assert!(!digests.begin(true, true).has_sha256());
}

#[test]
fn zero_threads_disable_batching() {
    assert!(DigestThreads::start(Some(0)).unwrap().is_none());
}
