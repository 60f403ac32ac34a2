//! The cases of pushed images.

use super::cluster::{PROJECT, named, parsed, spec, submit};
use super::{Case, case};
use crate::model::images::image::ImageConfig;
use crate::model::images::pushed::{BlobDigest, ImageManifest};
use crate::model::limits::{IMAGE_LAYERS_MAX, IMAGES_MAX};
use crate::state::{Command, ImageChange};

pub(super) const CASES: &[Case] =
    &[case("the removal of one of 1,000 images, beside 10,000 jobs", |cluster| {
        let digest = |number: usize| BlobDigest::of(&number.to_be_bytes());
        let layers = Vec::from_iter((0..IMAGE_LAYERS_MAX).map(digest));
        cluster.apply(layers.iter().copied().flat_map(upload));
        for number in 0..cluster.size(IMAGES_MAX).max(1) {
            let config = digest(IMAGE_LAYERS_MAX + number);
            let manifest = ImageManifest {
                platform: "linux/amd64".to_owned(),
                layers: layers.clone(),
                declared: ImageConfig::default(),
            };
            let name = format!("app:{number}");
            let images = vec![(config, manifest)];
            cluster.apply(upload(config));
            cluster.apply([ImageChange::Put {
                project: parsed(PROJECT),
                name,
                images,
                checkout: None,
            }
            .into()]);
        }
        let one = spec("{ job: a, image: a, replicas: 1 }");
        let jobs = (0..cluster.size(10_000)).map(|n| submit(named(&one, &format!("j{n}"))));
        cluster.apply(jobs);
        let name = "app:0".to_owned();
        vec![ImageChange::Remove { project: parsed(PROJECT), name, force: false }.into()]
    })
    .atomic()];

fn upload(digest: BlobDigest) -> [Command; 2] {
    [
        ImageChange::Reserve { project: parsed(PROJECT), digest, bytes: 1 }.into(),
        ImageChange::Stored { project: parsed(PROJECT), digest, bytes: 1 }.into(),
    ]
}
