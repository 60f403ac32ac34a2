//! Certificates of the processes that `process` starts.
//!
//! The loops that reload and renew certificates here are no controllers: they start before
//! consensus, which the supervisor needs, or in a process without a server.

use std::path::Path;
use std::sync::Arc;

use tokio_util::task::AbortOnDropHandle;

use super::error::NodeError;
use crate::auth::config::Config;
use crate::auth::gate::{GateRules, RefusedCall};
use crate::auth::identity::MemberIdentity;
use crate::auth::keys::KeyStore;
use crate::auth::members::{MemberConnections, MemberNet};
use crate::auth::renewal::CertificateRenewal;
use crate::auth::signer::Signer;
use crate::auth::{agent, web};
use crate::config::ServerPart;
use crate::consensus::Consensus;
use crate::control;
use crate::env::Env;
use crate::model::access::{MemberId, MemberRole};
use crate::server::access::trust::TrustManager;

/// A server's certificates, and how it presents itself to people and programs.
#[derive(Debug)]
pub(super) struct ServerSecurity {
    pub(super) trust: TrustManager,
    pub(super) web: Arc<web::WebCertificate>,
    pub(super) config: Config,
    /// Reads the files of `web` again.
    _follow: Option<AbortOnDropHandle<()>>,
}

impl ServerSecurity {
    /// Opens a server's certificates; joins the cluster first if it has none.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub(super) async fn open(
        config: Config,
        keys: Arc<KeyStore>,
        part: &ServerPart,
        hosted: Vec<MemberId>,
        env: &Env,
    ) -> Result<Self, NodeError> {
        let dir = &part.consensus.data_dir;
        let name = part.consensus.name.as_str();
        let net = &env.net;
        let clock = &env.clock;
        let signer = Arc::new(Signer::open(&config, keys, dir, name, net, clock).await?);
        let credentials = signer.own_credentials()?;
        let issue = credentials.identity().issue;
        let signed =
            |member: MemberId| Ok((member.clone(), signer.hosted_credentials(&member, issue)?));
        let hosted = hosted.into_iter().map(signed).collect::<Result<Vec<_>, NodeError>>()?;
        let web = web::WebCertificate::new(config.web.as_ref(), credentials.clone())?;
        let follow = config
            .web
            .clone()
            .map(|files| AbortOnDropHandle::new(tokio::spawn(web.clone().watch_files(files))));
        signer.set_api_address(&format!("https://{}", part.consensus.api_addr))?;
        let connections = MemberConnections::default();
        let trust = TrustManager { signer, credentials, hosted, connections };
        Ok(Self { trust, web, config, _follow: follow })
    }

    /// The same environment, with connections to members of this cluster only.
    pub(super) fn env(&self, env: Env) -> Env {
        let credentials = self.trust.credentials.clone();
        let members = MemberNet::shared(env.net.clone(), credentials, self.config.accept_insecure);
        Env { members, ..env }
    }

    /// The environment of the agent or proxy in the same process.
    pub(super) fn hosted_env(&self, role: MemberRole, env: Env) -> Env {
        let own = self.trust.hosted.iter().find(|(member, _)| member.role == role);
        let Some((_, credentials)) = own else { return env };
        let also_clear = self.config.accept_insecure;
        let members = MemberNet::shared(env.net.clone(), credentials.clone(), also_clear);
        Env { members, ..env }
    }

    /// How the API protects itself.
    ///
    /// # Errors
    /// TLS can't be set up.
    pub(super) fn api(&self) -> Result<control::ApiSecurity, NodeError> {
        Ok(control::ApiSecurity {
            acceptor: web::acceptor(self.web.clone(), false)?,
            client_cert_acceptor: web::acceptor(self.web.clone(), true)?,
            names: [self.config.names.clone(), self.web.names()].concat(),
            accept_insecure: self.config.accept_insecure,
            signer: self.trust.signer.clone(),
        })
    }

    /// How the server authorizes calls of members.
    pub(super) fn rules(
        &self,
        consensus: &Consensus,
        note: impl Fn(RefusedCall) + Send + Sync + 'static,
    ) -> GateRules {
        let views = consensus.views();
        let revoked = move |identity: &MemberIdentity| {
            views.borrow().state.access().refuses(&identity.member, identity.issue)
        };
        let consensus = consensus.clone();
        let superseded = move |identity: &MemberIdentity| match identity.member.role {
            MemberRole::Server => {
                consensus.refuse_old_server(&identity.member.name, identity.issue)
            }
            MemberRole::Agent | MemberRole::Proxy => None,
        };
        GateRules {
            accept_insecure: self.config.accept_insecure,
            superseded: Box::new(superseded),
            revoked: Box::new(revoked),
            on_refusal: Box::new(note),
        }
    }
}

/// Makes an agent or proxy a member, and keeps it one as long as the second value lives.
///
/// # Errors
/// See [`NodeError`].
pub(super) async fn join(
    member: MemberId,
    joins: &Config,
    dir: &Path,
    servers: impl Fn() -> Vec<String> + Send + Sync + 'static,
    env: Env,
) -> Result<(Env, AbortOnDropHandle<()>), NodeError> {
    let dir = dir.to_owned();
    let clock = env.clock.clone();
    let credentials = agent::join_as(member, joins, &dir, &env.net, &clock).await?;
    let members = MemberNet::while_valid(env.net.clone(), credentials.clone());
    let renewal = CertificateRenewal::new(credentials, joins.clone(), dir, env.net.clone(), clock);
    let renewing = AbortOnDropHandle::new(tokio::spawn(renewal.run(servers)));
    Ok((Env { members, ..env }, renewing))
}
