//! Scenarios of the rules on pushed images.

use super::super::images::{lost, too_few_copies};
use super::Scenario;
use crate::artifacts::ImageCopies;
use crate::model::images::pushed::{BlobDigest, ImageManifest};
use crate::model::name::ProjectName;
use crate::state::{Command, ImageChange};

/// Pushes an image of one layer as `app:1`; returns its config digest.
fn push(s: &mut Scenario, content: &str) -> BlobDigest {
    let project = ProjectName::default;
    let layer = BlobDigest::of(content.as_bytes());
    let config = BlobDigest::of(&layer.0);
    for digest in [layer, config] {
        s.apply(Command::ChangeImages(ImageChange::Reserve {
            project: project(),
            digest,
            bytes: 1,
        }));
        s.apply(Command::ChangeImages(ImageChange::Stored {
            project: project(),
            digest,
            bytes: 1,
        }));
    }
    let platform = "linux/amd64".to_owned();
    let manifest = ImageManifest { platform, layers: vec![layer], declared: Default::default() };
    let images = vec![(config, manifest)];
    s.apply(Command::ChangeImages(ImageChange::Put {
        checkout: None,
        project: project(),
        name: "app:1".into(),
        images,
    }));
    config
}

/// Whether `ImageLost` and `ImageCopiesMissing` hold.
fn holds(s: &mut Scenario, config: BlobDigest, found: usize, unreachable: usize) -> (bool, bool) {
    let all = [(ProjectName::default(), config, ImageCopies { found, wanted: 2, unreachable })];
    let is_lost = !s.evaluate("ImageLost", |input| lost(input, &all)).is_empty();
    (is_lost, !s.evaluate("ImageCopiesMissing", |input| too_few_copies(input, &all)).is_empty())
}

#[test]
fn an_image_is_lost_only_if_all_servers_have_answered() {
    let mut s = Scenario::new(&[]);
    let config = push(&mut s, "one");
    assert_eq!(holds(&mut s, config, 2, 1), (false, false));
    assert_eq!(holds(&mut s, config, 1, 0), (false, true));
    assert_eq!(holds(&mut s, config, 0, 2), (false, true));
    assert_eq!(holds(&mut s, config, 0, 0), (true, false));
    assert!(holds(&mut s, config, 0, 1).0, "a server that goes down does not end the loss");
    assert_eq!(holds(&mut s, config, 2, 0), (false, false));
    // Nothing needs the image that a push has replaced, or one that was removed.
    push(&mut s, "two");
    assert_eq!(holds(&mut s, config, 0, 0), (false, false));
    assert_eq!(holds(&mut s, BlobDigest::of(b"removed"), 1, 0), (false, false));
}
