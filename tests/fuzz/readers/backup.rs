//! The targets of backups, and the tags of their snapshots.

use orch::model::backups::{BackupItem, BackupTarget};

pub fn feed(data: &[u8]) {
    // Writing adds the scheme, which could exceed the limit.
    let text = String::from_utf8_lossy(&data[..data.len().min(300)]);
    if let Ok(target) = text.parse::<BackupTarget>() {
        assert_eq!(target.to_string().parse(), Ok(target));
    }
    if let Some(item) = BackupItem::from_tag(&text) {
        assert_eq!(item.to_tags(), [&*text]);
    }
    let items = BackupItem::from_tags(&["orch-volume=p/a/1", &format!("orch-stamp=a/{text}")]);
    let tags = items[0].to_tags();
    assert_eq!(BackupItem::from_tags(&Vec::from_iter(tags.iter().map(String::as_str))), items);
}
