//! What jobs take on proxies: ports, and host names with paths. Each belongs to one job.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::{Change, Job, Rejected, RejectedCode, State, cost};
use crate::limits::{EXPOSED_ROUTES_MAX, SERVICE_PORTS};
use crate::model::expose::{Exposed, Place, ServicePort};
use crate::model::job::JobSpec;
use crate::model::name::{JobId, PortName};

/// Who has a place: one job, or two if a failed deployment has brought back an older version.
pub(super) type Taken = OrdMap<Place, OrdSet<JobId>>;

/// The places of a job that is to run. Those of the version to which a failed deployment would return
/// are kept for it.
fn places(job: &Job) -> BTreeSet<Place> {
    let back = job.stable.and_then(|stable| job.version(stable)).map(|known| &known.spec);
    let specs = [Some(job.spec()), back].into_iter().flatten().filter(|_| job.active());
    specs.flat_map(|spec| spec.expose.values().flat_map(Exposed::places)).collect()
}

/// The combinations of a host name and a path that a job exposes.
pub(super) fn routes(spec: &JobSpec) -> usize {
    let named = spec.expose.values().filter(|exposed| exposed.is_named());
    named.map(|exposed| exposed.hosts.len().max(1) * exposed.paths.len().max(1)).sum()
}

impl State {
    /// Refuses a job with too many routes, unless it had as many before.
    pub(super) fn check_routes(&self, spec: &JobSpec) -> Result<(), Rejected> {
        let (id, count) = (spec.id(), routes(spec));
        let had = self.jobs.get(&id).map_or(0, |job| routes(job.spec()));
        if !self.is_bounded() || count <= EXPOSED_ROUTES_MAX.max(had) {
            return Ok(());
        }
        let message = format!(
            "job {id}: expose has {count} combinations of a host name and a path; the maximum is \
             {EXPOSED_ROUTES_MAX}: use fewer, or wildcards and shorter paths"
        );
        Err(Rejected::new(RejectedCode::TooLarge, message))
    }

    /// The job that has a place on proxies.
    pub fn has_place(&self, place: &Place) -> Option<&JobId> {
        self.taken.get(place)?.iter().next()
    }

    /// Notes what a job takes from now on, before it is changed or removed.
    pub(super) fn expose(&mut self, id: &JobId, now: Option<&Job>) {
        let before = self.jobs.get(id).map(|job| places(job)).unwrap_or_default();
        let now = now.map(places).unwrap_or_default();
        for place in before.difference(&now) {
            if let Some(owners) = self.taken.get_mut(place) {
                owners.remove(id);
                if owners.is_empty() {
                    self.taken.remove(place);
                }
            }
        }
        for place in now.difference(&before) {
            self.taken.entry(place.clone()).or_default().insert(id.clone());
        }
    }

    /// A service port for a port of a job: the one that it had, or the next of `unused`.
    fn service_port(
        &self,
        (id, name): (&JobId, &PortName),
        own: &BTreeSet<u16>,
        unused: &mut impl Iterator<Item = u16>,
    ) -> Option<u16> {
        let is_free = |port: &u16| {
            !own.contains(port)
                && self.has_place(&Place::Port(*port)).is_none_or(|owner| owner == id)
        };
        let versions = self.job(id).into_iter().flat_map(|job| job.versions.iter().rev());
        let mut had = versions.filter_map(|known| match known.spec.expose.get(name)?.port? {
            ServicePort::Chosen(port) if port > 0 => Some(port),
            _ => None,
        });
        had.find(is_free).or_else(|| unused.find(|port| !own.contains(port)))
    }

    /// The service ports that no job has, the lowest first.
    fn unused_ports(&self) -> impl Iterator<Item = u16> + use<'_> {
        let mut taken = self.taken.range(Place::Port(*SERVICE_PORTS.start())..).peekable();
        SERVICE_PORTS
            .filter(move |port| taken.next_if(|(place, _)| **place == Place::Port(*port)).is_none())
    }
}

impl Change<'_> {
    /// The job with its service ports.
    ///
    /// # Errors
    /// Another job has a place that it wants, or no port is free.
    pub(super) fn check_exposed(&self, spec: &Arc<JobSpec>) -> Result<Arc<JobSpec>, Rejected> {
        if spec.expose.is_empty() {
            return Ok(spec.clone());
        }
        self.state.check_routes(spec).map_err(|rejected| self.beyond_bound(rejected.message))?;
        self.work.add_each(routes(spec) + spec.expose.len(), cost::ROW);
        let id = spec.id();
        let other = |place: &Place| {
            self.state.taken.get(place).into_iter().flatten().find(|owner| **owner != id)
        };
        for exposed in spec.expose.values() {
            let chosen = matches!(exposed.port, Some(ServicePort::Chosen(_)));
            let wanted =
                exposed.places().filter(|place| !(chosen && matches!(place, Place::Port(_))));
            for place in wanted {
                let Some(other) = other(&place) else { continue };
                let message = format!(
                    "job {other} is exposed as {place} already; choose another host, path or port for \
                     {id}, or stop {other} first"
                );
                return Err(Rejected::new(RejectedCode::Conflict, message));
            }
        }
        let is_open = |exposed: &Exposed| match exposed.port {
            Some(ServicePort::Chosen(port)) => port == 0 || other(&Place::Port(port)).is_some(),
            _ => false,
        };
        if !spec.expose.values().any(is_open) {
            return Ok(spec.clone());
        }
        let mut spec = spec.clone();
        let kept = spec.expose.values().filter(|exposed| !is_open(exposed));
        let numbers = kept.filter_map(|exposed| exposed.port?.number());
        let mut own: BTreeSet<u16> = numbers.collect();
        let mut unused = self.state.unused_ports();
        self.work.add_each(self.state.taken.len().min(SERVICE_PORTS.len()), cost::SCAN);
        for (name, exposed) in &mut Arc::make_mut(&mut spec).expose {
            if !is_open(exposed) {
                continue;
            }
            let Some(port) = self.state.service_port((&id, name), &own, &mut unused) else {
                let (first, last) = (SERVICE_PORTS.start(), SERVICE_PORTS.end());
                let message = format!(
                    "all service ports from {first} to {last} are taken; stop a job, or name a port \
                     under expose"
                );
                return Err(Rejected::new(RejectedCode::TooLarge, message));
            };
            own.insert(port);
            exposed.port = Some(ServicePort::Chosen(port));
        }
        Ok(spec)
    }
}
