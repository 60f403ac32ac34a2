//! Certificates of the processes that `process` starts.

use std::path::Path;
use std::sync::Arc;

use tokio_util::task::AbortOnDropHandle;

use super::process::NodeError;
use crate::api;
use crate::auth::config::Config;
use crate::auth::gate::{Refusal, Rules};
use crate::auth::identity::Identity;
use crate::auth::keys::Keys;
use crate::auth::members::{Connections, MemberNet};
use crate::auth::signer::Signer;
use crate::auth::{agent, web};
use crate::config::ServerPart;
use crate::consensus::Consensus;
use crate::ground::Ground;
use crate::model::access::{MemberId, MemberRole};
use crate::server::trust::Trust;

/// A server's certificates, and how it presents itself to people and programs.
#[derive(Debug)]
pub(super) struct Security {
    pub(super) trust: Trust,
    pub(super) web: Arc<web::WebCertificate>,
    pub(super) config: Config,
    /// Reads the files of `web` again.
    _follow: Option<AbortOnDropHandle<()>>,
}

impl Security {
    /// Opens a server's certificates; joins the cluster first if it has none.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub(super) async fn open(
        config: Config,
        keys: Arc<Keys>,
        part: &ServerPart,
        hosted: Vec<MemberId>,
        ground: &Ground,
    ) -> Result<Self, NodeError> {
        let (dir, name) = (&part.consensus.data_dir, part.consensus.name.as_str());
        let (net, clock) = (&ground.net, &ground.clock);
        let signer = Arc::new(Signer::open(&config, keys, dir, name, net, clock).await?);
        let credentials = signer.own()?;
        let issue = credentials.identity().issue;
        let signed = |member: MemberId| Ok((member.clone(), signer.hosted(&member, issue)?));
        let hosted = hosted.into_iter().map(signed).collect::<Result<Vec<_>, NodeError>>()?;
        let web = web::WebCertificate::new(config.web.as_ref(), credentials.clone())?;
        let follow = config
            .web
            .clone()
            .map(|files| AbortOnDropHandle::new(tokio::spawn(web.clone().follow(files))));
        let api_url = format!("https://{}", part.consensus.api_addr);
        let connections = Connections::default();
        let trust = Trust { signer, credentials, hosted, connections, api_url };
        Ok(Self { trust, web, config, _follow: follow })
    }

    /// The same ground, with connections to members of this cluster only.
    pub(super) fn ground(&self, ground: Ground) -> Ground {
        let credentials = self.trust.credentials.clone();
        let members =
            MemberNet::shared(ground.net.clone(), credentials, self.config.accept_insecure);
        Ground { members, ..ground }
    }

    /// The ground of the agent or proxy in the same process.
    pub(super) fn hosted_ground(&self, role: MemberRole, ground: Ground) -> Ground {
        let own = self.trust.hosted.iter().find(|(member, _)| member.role == role);
        let Some((_, credentials)) = own else { return ground };
        let also_clear = self.config.accept_insecure;
        let members = MemberNet::shared(ground.net.clone(), credentials.clone(), also_clear);
        Ground { members, ..ground }
    }

    /// How the API protects itself.
    ///
    /// # Errors
    /// TLS can't be set up.
    pub(super) fn api(&self) -> Result<api::Security, NodeError> {
        Ok(api::Security {
            acceptor: web::acceptor(self.web.clone(), false)?,
            asking: web::acceptor(self.web.clone(), true)?,
            names: [self.config.names.clone(), self.web.names()].concat(),
            accept_insecure: self.config.accept_insecure,
            signer: self.trust.signer.clone(),
        })
    }

    /// How the server judges calls of members.
    pub(super) fn rules(
        &self,
        consensus: &Consensus,
        note: impl Fn(Refusal) + Send + Sync + 'static,
    ) -> Rules {
        let views = consensus.views();
        let revoked = move |identity: &Identity| {
            views.borrow().state.access().refuses(&identity.member, identity.issue)
        };
        Rules {
            accept_insecure: self.config.accept_insecure,
            revoked: Box::new(revoked),
            note: Box::new(note),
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
    ground: Ground,
) -> Result<(Ground, AbortOnDropHandle<()>), NodeError> {
    let (dir, clock) = (dir.to_owned(), ground.clock.clone());
    let credentials = agent::join_as(member, joins, &dir, &ground.net, &clock).await?;
    let members = MemberNet::shared(ground.net.clone(), credentials.clone(), false);
    let renewing = agent::keep_renewed(credentials, dir, members.clone(), servers, clock);
    let renewing = AbortOnDropHandle::new(tokio::spawn(renewing));
    Ok((Ground { members, ..ground }, renewing))
}
