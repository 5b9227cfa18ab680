//! Pipelining: the commands of calls that are awaited together are sent together.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use redis::aio::ConnectionLike;
use redis::{Cmd, ErrorKind, Value};
use tokio::sync::{mpsc, oneshot};

use crate::client::Route;
use crate::{Error, MoonClient, Result};

pub(crate) type Queue = mpsc::UnboundedSender<(Cmd, oneshot::Sender<Value>)>;

/// Returns a reply for each command.
pub(crate) async fn enqueue(queue: &Queue, commands: impl Iterator<Item = &Cmd>) -> Result<Vec<Value>> {
    let ended = || Error::from((ErrorKind::Client, "this pipeline has ended: use the client that it was made from"));
    let (mut waiting, mut replies) = (Vec::new(), Vec::new());
    for command in commands {
        let (sender, reply) = oneshot::channel();
        queue.send((command.clone(), sender)).map_err(|_| ended())?;
        waiting.push(reply);
    }
    for reply in waiting {
        replies.push(reply.await.map_err(|_| ended())?);
    }
    Ok(replies)
}

impl MoonClient {
    /// Gives `body` a client whose calls are sent in one write, and in order, when they are awaited together, as by `try_join!`.
    /// They are not atomic: use [`txn`](Self::txn) for that.
    pub async fn pipeline<T, F: Future<Output = Result<T>>>(&self, body: impl FnOnce(MoonClient) -> F) -> Result<T> {
        let (queue, mut waiting) = mpsc::unbounded_channel();
        let mut body = pin!(body(Self { route: Route::Pipeline(queue), ..self.clone() }));
        loop {
            let mut calls = Vec::new();
            let outcome = poll_fn(|context| match body.as_mut().poll(context) {
                Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
                Poll::Pending => match waiting.poll_recv_many(context, &mut calls, usize::MAX) {
                    Poll::Ready(1..) => Poll::Ready(None),
                    _ => Poll::Pending,
                },
            });
            if let Some(outcome) = outcome.await {
                return outcome;
            }
            let (mut batch, mut senders) = (redis::pipe(), Vec::new());
            for (command, sender) in calls {
                batch.add_command(command);
                senders.push(sender);
            }
            let replies = self.clone().req_packed_commands(&batch, 0, senders.len()).await?;
            for (sender, reply) in senders.into_iter().zip(replies) {
                let _ = sender.send(reply); // The caller may have dropped its call.
            }
        }
    }
}
