//! The mixed load. Its writes and deletes use their own keys, so every read has a known result.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;

use super::Worker;

impl Worker<'_> {
    pub(super) fn mixed(&mut self) -> anyhow::Result<ControlFlow<(), u64>> {
        match self.random_below(100) {
            0..45 => self.get_random(),
            45..75 => self.head(),
            percent => {
                if percent >= 90
                    && let Some(path) = self.written.pop()
                {
                    return self.delete_path(&path);
                }
                let number = self.next.fetch_add(1, Ordering::Relaxed);
                let path = format!("/{}/mixed/{}", self.load.bucket, self.load.keys.of(number));
                let bytes = self.put_body(&path, "", number % self.load.objects)?;
                self.written.push(path);
                Ok(ControlFlow::Continue(bytes))
            }
        }
    }
}
