//! The application of a release: its jobs, their images and its commit.

use super::release::MayRead;
use crate::model::deployments::release::{Release, Remainder};
use crate::model::images::image::{ImageRef, normalized, short};
use crate::model::images::pushed::PushedImage;
use crate::model::name::{JobId, JobName};
use crate::model::projects::policy;
use crate::state::State;
use crate::state::images::ImagePin;
use crate::view::deployments::release::{ReleaseImage, ReleaseMemberRow};
use crate::view::jobs::job::JobRelease;

/// The short form of what a name is pinned to.
pub fn short_pin(pin: &ImagePin) -> Option<String> {
    let resolved = || {
        let local = || pin.local_ids().next().map(|id| short(id));
        pin.shared().map(ImageRef::short).or_else(local).map(str::to_owned)
    };
    pin.pushed().map(PushedImage::short).or_else(resolved)
}

fn images(state: &State, release: &Release, name: &JobName) -> Vec<ReleaseImage> {
    let Some((job, then)) = state.member_of(release, name) else { return Vec::new() };
    let image = |name: &str| {
        let pin = job.pins_of(then.version).and_then(|pins| pins.get(name));
        let pushed = pin.and_then(ImagePin::pushed);
        let built =
            pushed.and_then(|it| state.pushed_images().checkout_of(&release.id.project, it));
        ReleaseImage {
            name: name.to_owned(),
            id: pin.and_then(short_pin),
            commit: built.map(Into::into),
            other_commit: built.is_some_and(|built| Some(built) != release.checkout.as_ref())
                && !release.built.contains_key(&normalized(name)),
        }
    };
    policy::images(&then.spec).into_iter().map(image).collect()
}

pub(super) fn rows(
    state: &State,
    release: &Release,
    may_read: MayRead<'_>,
) -> Vec<ReleaseMemberRow> {
    let shown = release.members.iter().filter(|(name, _)| may_read(&release.id.job(name)));
    let rows = shown.map(|(name, member)| ReleaseMemberRow {
        job: name.to_string(),
        version: member.version,
        // Nobody misses a batch job that has expired.
        current: state.is_as_released(release, name)
            || (member.is_batch && state.job(&release.id.job(name)).is_none()),
        images: images(state, release, name),
    });
    rows.collect()
}

/// What an undo leaves of the undone release.
pub(super) fn remains(release: &Release, may_read: MayRead<'_>) -> Vec<String> {
    let shown = release.remains.iter().filter(|(name, _)| may_read(&release.id.job(name)));
    let sentences = shown.map(|(name, remainder)| match remainder {
        Remainder::Schema => format!("the schema stays as {name} has left it"),
        Remainder::Image => {
            format!("{name} keeps its new image, since that may have upgraded its data")
        }
    });
    sentences.collect()
}

/// The release of a job, for its status.
pub(crate) fn of_job(state: &State, id: &JobId) -> Option<JobRelease> {
    let own = state.release_of(id);
    let release = own.or_else(|| state.live_release(id))?;
    let number = release.id.number;
    let mut message = match own {
        None => format!("changed since release {number}"),
        Some(_) if release.has_succeeded() => format!("release {number}"),
        Some(_) => format!("release {number} ({})", state.release_status(release).as_str()),
    };
    message.extend(release.checkout.iter().map(|checkout| format!(", {checkout}")));
    let commit = release.checkout.as_ref().map(Into::into);
    let built = own.map(|own| images(state, own, &id.name)).unwrap_or_default();
    for image in built.into_iter().filter(|image| image.other_commit) {
        message.extend(image.commit.map(|other| format!("; {} is of {other}", image.name)));
    }
    Some(JobRelease { number, commit, message })
}
