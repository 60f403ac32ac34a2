//! Runs a command in a new container of a task, and removes the container.

use std::time::Duration;

use bollard::models::{EndpointSettings, HealthConfig, HostConfigLogConfig, NetworkingConfig};
use bollard::query_parameters::AttachContainerOptionsBuilder;
use http::Method;
use serde_json::Value;
use tokio::sync::mpsc;

use super::exec::{self, Input, Output};
use super::temporary::{CleanupActions, TemporaryContainer};
use super::{config_files, create};
use crate::agent::images::{BlobClient, ImageResolver};
use crate::agent::tasks::launch_spec::LaunchSpec;
use crate::agent::tasks::runtime::{ExecInput, ExecOutput, ExecSpec, RuntimeError};
use crate::agent::volumes::{check, locks};
use crate::docker::engine::{Docker, error};
use crate::docker::networks::cluster_network::{CLUSTER, ClusterMember};
use crate::docker::volumes::{ExpectedVolumes, subpaths, wait_for_exchanges};
use crate::docker::{networks, owners};

/// Interval of inspections between the end of the output and the exit.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Docker {
    /// Returns the exit code. `replica` is the container whose image is used, if it still exists.
    /// Ends early when the receiver of `output` is dropped.
    pub(crate) async fn run_one_off(
        &self,
        (order, replica): (&LaunchSpec, Option<&str>),
        blobs: &BlobClient,
        command: &ExecSpec,
        input: mpsc::Receiver<ExecInput>,
        output: mpsc::Sender<ExecOutput>,
    ) -> Result<i32, RuntimeError> {
        let ready = async {
            let image = self.image_for(order, replica, blobs).await?;
            let member = self.cluster_member(order).await?;
            Ok::<_, RuntimeError>((image, member, locks::for_start(order).await))
        };
        let (image, member, locks) = tokio::select! {
            ready = ready => ready?,
            () = output.closed() => return Err(RuntimeError::Cancelled),
        };
        let container = TemporaryContainer::new(order.container_name(), CleanupActions::default());
        let run = async {
            self.create_one_off(&container, order, image, member.as_ref(), command).await?;
            // Before the start, so that no output is missed.
            let streams = self.attach(&container.name, command).await?;
            create::start_existing(&self.engine, &container.name, member.as_ref()).await?;
            drop(locks);
            tokio::select! {
                code = self.relay(&container.name, command, streams, input, &output) => code,
                () = output.closed() => Err(RuntimeError::Cancelled),
            }
        };
        let code = run.await;
        if let Err(error) = container.remove(&self.engine).await {
            tracing::warn!(job = %order.job, %error, "can't remove the container of a command yet");
        }
        code
    }

    /// The ID of the replica's image; without a container, that of its version.
    async fn image_for(
        &self,
        order: &LaunchSpec,
        replica: Option<&str>,
        blobs: &BlobClient,
    ) -> Result<Option<String>, RuntimeError> {
        if let Some(id) = replica {
            match self.engine.get::<Value>(&format!("/containers/{id}/json")).await {
                Err(RuntimeError::NotFound(_)) => {}
                found => return Ok(found?["Image"].as_str().map(str::to_owned)),
            }
        }
        let Some(resolver) = ImageResolver::new(self, &order.spec) else { return Ok(None) };
        let image =
            resolver.resolve(order.image_choice.as_ref(), &order.job.project, blobs).await?;
        Ok(Some(image.reference.id))
    }

    async fn create_one_off(
        &self,
        container: &TemporaryContainer,
        order: &LaunchSpec,
        image: Option<String>,
        member: Option<&ClusterMember>,
        command: &ExecSpec,
    ) -> Result<(), RuntimeError> {
        let engine = &self.engine;
        self.check_restored(order).await?;
        check::check(self, order).await?;
        let mut body = create::checked_body(engine, order, &self.settings.allowed).await?;
        owners::prepare_volumes(engine, order).await?;
        wait_for_exchanges(engine, &body).await?;
        let expected = ExpectedVolumes::mark(engine, order, &mut body).await?;
        body.image = image.or(body.image);
        let image = body.image.as_deref().unwrap_or_default();
        crate::docker::volumes::directories::prepare(engine, order, image, &self.settings.data_dir)
            .await?;
        subpaths::apply(engine, order, &self.settings.allowed, &mut body.host_config).await?;
        body.working_dir = crate::docker::images::working_dir(engine, order, image).await?;
        body.tty = Some(command.tty);
        body.open_stdin = Some(command.stdin);
        body.stdin_once = Some(command.stdin);
        body.healthcheck =
            Some(HealthConfig { test: Some(vec!["NONE".to_owned()]), ..HealthConfig::default() });
        let host = body.host_config.get_or_insert_default();
        // The output may be the dump of a database.
        host.log_config = Some(HostConfigLogConfig { typ: Some("none".to_owned()), config: None });
        let _files = self.files.write(order).await?;
        let (joined, _networks) = self.networks.prepare(engine, order, member).await?;
        // Without the service's names and address, it gets none of its traffic. The address on
        // cluster networks is its own.
        let mut joined = joined.into_iter().map(|(name, settings)| {
            let settings = if name == CLUSTER { settings } else { EndpointSettings::default() };
            (name, settings)
        });
        if let Some(first) = joined.next() {
            // The engine's DNS server answers for host names too.
            body.hostname = None;
            host.network_mode = Some(first.0.clone());
            body.networking_config =
                Some(NetworkingConfig { endpoints_config: Some([first].into()) });
            self.publish_networks().await;
        }
        while let Err(why) = container.create(engine, &order.owner, body.clone()).await {
            if !create::drop_missing_time_zone(&mut body, &why.to_string()) {
                return Err(why);
            }
        }
        expected.verify(engine, order, &container.name, true).await?;
        for network in joined {
            networks::connect(engine, &container.name, network).await?;
        }
        Ok(())
    }

    async fn attach(&self, id: &str, command: &ExecSpec) -> Result<(Output, Input), RuntimeError> {
        let stdin = command.stdin;
        if command.tty {
            let path = format!("/containers/{id}/attach?stream=1&stdout=1&stderr=1&stdin={stdin}");
            return Ok(exec::terminal_streams(self.engine.upgrade(&path, String::new()).await?));
        }
        let options = AttachContainerOptionsBuilder::new().stream(true);
        let options = options.stdin(stdin).stdout(true).stderr(true).build();
        let attached = self.engine.attach_container(id, Some(options)).await.map_err(error)?;
        Ok((exec::demultiplexed(attached.output), attached.input))
    }

    async fn relay(
        &self,
        id: &str,
        command: &ExecSpec,
        streams: (Output, Input),
        input: mpsc::Receiver<ExecInput>,
        output: &mpsc::Sender<ExecOutput>,
    ) -> Result<i32, RuntimeError> {
        let engine = &self.engine;
        let resize = |columns, rows| async move {
            let path = format!("/containers/{id}/resize?w={columns}&h={rows}");
            let _ = engine.call(Method::POST, &path, String::new()).await;
        };
        let signal = |number: i32| async move {
            let _ = config_files::signal(engine, id, &number.to_string()).await;
        };
        exec::relay(command, streams, (input, output), resize, signal).await?;
        loop {
            let state = engine.inspect(id).await?.state.unwrap_or_default();
            if state.running != Some(true) {
                return Ok(state
                    .exit_code
                    .and_then(|code| code.try_into().ok())
                    .unwrap_or(i32::MAX));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
