//! Connection to a cluster, which outlasts the restart or the freeze of a member.
//!
//! etcd's Go client does this underneath every etcdctl command. Only requests that are harmless to repeat go through it.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{Client, Credentials, Session, unreachable};
use crate::client::endpoint::Endpoint;
use crate::client::error::ConnectError;
use crate::failure::Failure;

/// Delay before the first attempt to reconnect. It doubles up to the maximum.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(500);

/// Advice for when the command is meant for the local member, and nothing listens at its address.
const NO_LOCAL_MEMBER: &str =
    "; is a member running here? Start it, or specify a running member with --endpoints";

/// Authenticated client of one member at a time.
#[derive(Clone)]
pub(crate) struct Link<'a> {
    session: &'a Session,
    /// In the order of the next attempt, so the current member is last.
    endpoints: Vec<Endpoint>,
    user: Option<Credentials>,
    /// True once a member has responded.
    was_accepted: bool,
    /// Delay before the next attempt to reconnect.
    delay: Duration,
    pub(crate) client: Client,
}

impl<'a> Link<'a> {
    /// Connects. If the user has named the members, waits up to the command's timeout for one that is restarting.
    pub(crate) async fn open(
        session: &'a Session,
        mut endpoints: Vec<Endpoint>,
        user: Option<Credentials>,
    ) -> Result<Self, Failure> {
        let deadline = Instant::now() + session.flags.command_timeout;
        let may_wait = || !session.flags.endpoints.is_empty() && Instant::now() < deadline;
        let is_learner = |error: &ConnectError| matches!(error, ConnectError::Learner { .. });
        let may_return = |error: &ConnectError| {
            matches!(error, ConnectError::NotListening { .. }) || is_learner(error)
        };

        loop {
            match session.dial(&endpoints).await {
                Ok((position, client)) => {
                    endpoints.rotate_left(position + 1);
                    match client.log_in(user.clone()).await {
                        Ok(client) => {
                            return Ok(Self {
                                session,
                                endpoints,
                                user,
                                was_accepted: false,
                                delay: RETRY_DELAY_MIN,
                                client,
                            });
                        }
                        Err(failure)
                            if failure.is_transient && endpoints.len() > 1 && may_wait() => {}
                        Err(failure) => return Err(failure),
                    }
                }
                Err(errors) if errors.iter().all(may_return) && may_wait() => {}
                // Without a voter, a learner can still serve a serializable read.
                Err(errors) => match errors.iter().position(is_learner) {
                    Some(position) => endpoints = vec![endpoints.swap_remove(position)],
                    None => {
                        let mut failure = unreachable(&errors);
                        let is_refused = matches!(errors[0], ConnectError::NotListening { .. });
                        if is_refused && endpoints[0].data_dir.is_some() {
                            failure.text += NO_LOCAL_MEMBER;
                        }
                        return Err(failure);
                    }
                },
            }
            sleep(RETRY_DELAY_MIN).await;
        }
    }

    /// Connects and authenticates again, preferring another member. Waits for as long as none is reachable.
    ///
    /// # Errors
    /// Returns an error if the cluster rejects the credentials.
    pub(crate) async fn reconnect(&mut self) -> Result<(), Failure> {
        let mut has_warned = false;
        loop {
            sleep(self.delay).await;
            self.delay = RETRY_DELAY_MAX.min(2 * self.delay);

            let failure = match self.session.dial(&self.endpoints).await {
                Ok((position, client)) => {
                    self.endpoints.rotate_left(position + 1);
                    match client.log_in(self.user.clone()).await {
                        Ok(client) => {
                            self.client = client;
                            return Ok(());
                        }
                        Err(failure) => failure,
                    }
                }
                Err(errors) => unreachable(&errors),
            };
            if !failure.is_transient {
                return Err(failure);
            }

            if !std::mem::replace(&mut has_warned, true) {
                eprintln!("Warning: {failure}; retrying");
            }
        }
    }

    /// Repeats `attempt` until it succeeds or fails permanently.
    pub(crate) async fn retry<T>(
        &mut self,
        mut attempt: impl AsyncFnMut(&Client) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        loop {
            let result = attempt(&self.client).await;

            // A member that has never accepted this client rejects its TLS settings, and no retry helps.
            self.was_accepted |= self.client.connection.is_greeted();
            match result {
                Err(failure) if failure.is_transient && self.was_accepted => {
                    self.reconnect().await?
                }
                result => {
                    self.delay = RETRY_DELAY_MIN;
                    return result;
                }
            }
        }
    }

    /// Like [`Self::retry`], but gives up with the last failure after the command's timeout.
    pub(crate) async fn retry_briefly<T>(
        &mut self,
        attempt: impl AsyncFn(&Client) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut last = Failure::timeout();
        let limit = self.session.flags.command_timeout;
        let retrying = self.retry(async |client| {
            let result = attempt(client).await;
            if let Err(failure) = &result {
                last = failure.clone();
            }
            result
        });
        let result = timeout(limit, retrying).await;
        result.unwrap_or(Err(last))
    }
}
