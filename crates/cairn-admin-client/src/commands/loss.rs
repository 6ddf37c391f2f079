//! `cairn admin loss`.

use cairn_admin_api::{AcceptLosses, FailureReason, LossState, LostObject, Page, endpoints};
use clap::Subcommand;

use crate::arguments::Confirmation;
use crate::output::Output;
use crate::render::verdict::amount;
use crate::render::{bytes, known, printable, row, table_of};
use crate::{Client, ClientResult};

const WAITING: &str = "Waiting for the scan, which can take hours in a large store. `cairn admin job list` shows the progress \
                       of the job previews. The scan continues if you interrupt this command.";

/// The subcommands of `cairn admin loss`.
#[derive(Debug, Clone, Subcommand)]
pub enum LossCommand {
    /// List the object versions and open uploads that cannot be read, by bucket, key and version
    ///
    /// The gateway reads the catalog and no object data. It knows the corruption that a read, the scrub or an audit has found.
    List,
    /// Accept the data that is lost now, so that `zone wait` and the alerts ignore it
    ///
    /// No version is deleted, and chunks that return are used again. Only the body of a small object that is corrupt in all
    /// three catalogs is discarded, so that they can be replaced. Without --apply, this is a dry run.
    Accept {
        /// Whether to make the change.
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: LossCommand) -> ClientResult<()> {
    let LossCommand::Accept { confirmation } = command else {
        let list = client.list_known(endpoints::ListLosses(Page::default())).await?;
        return output.verbatim(&list, || known(&list, objects));
    };
    let mut notice = Some(WAITING);
    let result = loop {
        // The gateway waits before it responds, so this loop needs no delay.
        match client.call(endpoints::AcceptLosses(AcceptLosses { confirm: confirmation.apply })).await {
            Err(failure) if failure.reason == Some(FailureReason::StillCounting) => {
                if let Some(notice) = notice.take() {
                    output.remark(notice);
                }
            }
            result => break result?,
        }
    };
    output.result(&result, || {
        let lost = amount(result.lost);
        if result.lost.chunks == 0 {
            "There is no new loss to accept. Data that only waits for an offline zone or server is not lost.\n".to_owned()
        } else if result.done {
            format!("Accepted the loss of {lost}. Its objects stay unreadable unless their chunks return.\n")
        } else {
            format!(
                "Dry run: --apply accepts the loss of {lost}. `cairn admin loss list` names its objects. Cairn then discards the \
                 data of a small object that is corrupt in all three catalogs. Nothing was changed.\n"
            )
        }
    })
}

fn objects(items: &[LostObject]) -> String {
    let none = "No object version is known to be unreadable.\n";
    let mut table = table_of(items, none, ["TENANT", "BUCKET", "KEY", "VERSION", "SIZE", "STATE"], |object| {
        let state = match object.state {
            LossState::Unavailable => "unavailable",
            LossState::Lost => "lost",
            LossState::Accepted => "accepted",
        };
        let bucket = object.bucket.clone() + &object.trash_id.as_ref().map_or_default(|id| format!(" ({id})"));
        let version = object.upload_id.as_ref().map_or_else(|| object.version_id.clone(), |id| format!("upload {id}"));
        row([&object.tenant, &bucket, &printable(&object.key), &version, &bytes(object.bytes), state])
    });
    if items.iter().any(|object| object.upload_id.is_some()) {
        table +=
            "\nAn upload is not an object yet. Its client can upload the parts again, or abort it with AbortMultipartUpload.\n";
    }
    if items.iter().all(|object| object.state != LossState::Lost) {
        return table;
    }
    table
        + "\nIf `zone status` lists retired or diverged directories, Cairn may still recover these objects. Before you delete any,\n\
           wait until the job recovery is idle, and read each object that has SSE-C once with its key.\n"
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Read as _, Write as _};
    use std::os::unix::net::UnixListener;

    use cairn_admin_api::socket::SOCKET_NAME;
    use cairn_admin_api::{Failure, FailureCode};
    use clap::FromArgMatches as _;

    use super::*;

    /// Responds to one request with each failure.
    fn serve(listener: &UnixListener, failures: &[Failure]) {
        for failure in failures {
            let mut stream = BufReader::new(listener.accept().unwrap().0);
            let mut length = 0;
            for line in stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()) {
                if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length: ") {
                    length = value.parse().unwrap();
                }
            }
            stream.read_exact(&mut vec![0; length]).unwrap();
            let body = serde_json::to_string(failure).unwrap();
            let response =
                format!("HTTP/1.1 503 Unavailable\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            stream.get_mut().write_all(response.as_bytes()).unwrap();
        }
    }

    #[tokio::test]
    async fn the_command_waits_for_a_count_in_any_wording() {
        let data = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(data.path().join(SOCKET_NAME)).unwrap();
        let last = Failure::new(FailureCode::Unavailable, "the job is paused");
        let failures =
            [Failure::new(FailureCode::Unavailable, "reworded").with_reason(FailureReason::StillCounting), last.clone()];
        std::thread::spawn(move || serve(&listener, &failures));
        let matches = LossCommand::augment_subcommands(clap::Command::new("loss")).get_matches_from(["loss", "accept"]);
        let command = LossCommand::from_arg_matches(&matches).unwrap();
        assert_eq!(run(&Client::of_data(data.path()), Output::Text, command).await, Err(last));
    }
}
