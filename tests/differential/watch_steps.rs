//! Steps of a scenario that concern watch streams.

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use prost::Message;

use crate::{
    allowed_differences::RequestKind,
    allowed_watch_differences as differences,
    messages::Outcome,
    runner::{Difference, STREAMS, ScenarioRunner, StepOutcome, format_difference},
    watch_streams::WatchPair,
    wire::Reply,
};

impl ScenarioRunner {
    pub(crate) async fn watch(
        &mut self,
        stream: usize,
        request: &Bytes,
    ) -> Result<StepOutcome, Difference> {
        if self.streams[stream].half_closed {
            self.reconnect(stream).await?;
        }

        self.stats.requests += 1;
        let union = match pb::WatchRequest::decode(request.clone()) {
            Err(_) => return self.watch_undecodable(stream, request).await,
            Ok(message) => message.request_union,
        };
        match union {
            None => self.streams[stream].send(request),
            Some(RequestUnion::CreateRequest(create)) => {
                return self.watch_create(stream, request, &create).await;
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                self.settle(stream).await?;
                let watch = &mut self.streams[stream];
                watch.send(request);
                let has_response = watch.model.cancel(&self.model, cancel.watch_id).is_some();
                watch.expect([usize::from(has_response); 2]);
                self.settle(stream).await?;
            }
            Some(RequestUnion::ProgressRequest(_)) => self.watch_progress(stream, request).await?,
        }

        Ok(StepOutcome::Continue)
    }

    /// Sends an undecodable message, which must end the stream.
    async fn watch_undecodable(
        &mut self,
        stream: usize,
        request: &Bytes,
    ) -> Result<StepOutcome, Difference> {
        self.settle(stream).await?;
        let watch = &mut self.streams[stream];
        watch.send(request);
        let [kvorum, etcd] = watch.ended().await?.map(|end| match end {
            Some(Reply {
                code: Some(code),
                text,
                transport_error: None,
                ..
            }) if code != 0 => Outcome::Rejected { code, text },
            other => Outcome::Raw(other.unwrap_or_default()),
        });
        self.compare(RequestKind::Watch(request), kvorum, etcd)?;
        self.streams[stream] = WatchPair::open(&self.pair).await;
        Ok(StepOutcome::Continue)
    }

    async fn watch_create(
        &mut self,
        stream: usize,
        request: &Bytes,
        create: &pb::WatchCreateRequest,
    ) -> Result<StepOutcome, Difference> {
        let watch = &mut self.streams[stream];
        watch.send(request);
        let response = watch.model.create(&self.model, create);
        watch.expect([1, 1]);
        if create.start_revision > 0 && create.start_revision <= self.model.revision() {
            watch.starts_behind();
        }

        if response.canceled {
            watch.wait_for_responses().await?;
        } else {
            self.cancel_compacted_on(stream).await?;
        }

        Ok(StepOutcome::Continue)
    }

    /// Handles watchers that are behind the compact revision. The client cancels them afterward, as etcd's client does.
    async fn cancel_compacted_on(&mut self, stream: usize) -> Result<(), Difference> {
        let watch = &mut self.streams[stream];
        let ended = watch.model.cancel_compacted(&self.model);
        watch.expect([ended.len(); 2]);
        watch.wait_for_responses().await?;
        if ended.is_empty() {
            return Ok(());
        }

        self.settle(stream).await?;
        for response in ended {
            let watch_id = response.watch_id;
            let cancel = pb::WatchRequest {
                request_union: Some(RequestUnion::CancelRequest(pb::WatchCancelRequest {
                    watch_id,
                })),
            };

            let watch = &mut self.streams[stream];
            watch.send(&cancel.encode_to_vec().into());
            watch.model.cancel(&self.model, watch_id);
            watch.expect([0, 1]);
            self.stats.requests += 1;
            self.settle_with(stream, differences::compacted_watcher_canceled)
                .await?;
        }

        Ok(())
    }

    pub(crate) async fn cancel_all_compacted(&mut self) -> Result<(), Difference> {
        for stream in 0..STREAMS {
            self.cancel_compacted_on(stream).await?;
        }
        Ok(())
    }

    async fn watch_progress(&mut self, stream: usize, request: &Bytes) -> Result<(), Difference> {
        self.settle(stream).await?;
        let watch = &mut self.streams[stream];
        let due = watch.model.progress(&self.model).is_some();
        if due {
            watch.expect([1, 1]);
            watch.progress(request).await?;
            self.settle_with(stream, differences::progress_repeated)
                .await
        } else {
            watch.send(request);
            Ok(())
        }
    }

    pub(crate) async fn reconnect(&mut self, stream: usize) -> Result<StepOutcome, Difference> {
        self.settle(stream).await?;
        self.streams[stream] = WatchPair::open(&self.pair).await;
        Ok(StepOutcome::Continue)
    }

    pub(crate) async fn settle_all(&mut self) -> Result<StepOutcome, Difference> {
        for stream in 0..STREAMS {
            self.settle(stream).await?;
        }
        Ok(StepOutcome::Continue)
    }

    /// Waits for all expected responses on a stream and compares them between the servers.
    pub(crate) async fn settle(&mut self, stream: usize) -> Result<(), Difference> {
        self.settle_with(stream, |_, _| None).await
    }

    async fn settle_with(
        &mut self,
        stream: usize,
        expected: differences::NormalizeFn,
    ) -> Result<(), Difference> {
        let (mut logs, complete) = self.streams[stream].collect(&self.model).await?;
        self.stats.events += logs[1]
            .events
            .values()
            .map(|events| events.len() as u64)
            .sum::<u64>();

        for apply in [expected, differences::superseded] {
            if logs[0] != logs[1]
                && let Some(name) = apply(&mut logs, &self.model)
            {
                self.allowed(name);
            }
        }

        if logs[0] != logs[1] {
            return Err(format!(
                "watch stream {stream}, {}",
                format_difference(&logs[0], &logs[1])
            ));
        }
        if logs[0].end.is_some() {
            return Err(format!(
                "watch stream {stream} ended unexpectedly: {:?}",
                logs[0].end
            ));
        }

        if !complete {
            self.stats.model_mismatches += 1;
        }
        Ok(())
    }
}
