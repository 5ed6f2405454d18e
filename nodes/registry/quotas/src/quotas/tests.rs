use roadstead_metadata_client::Timestamp;
use roadstead_oci::Algorithm;

use super::count::{QuotaCount, RepositoryCount};
use super::*;

#[test]
fn the_formats_are_frozen() {
    let name: Name = "team/app".parse().unwrap();
    let digest = Digest::of(Algorithm::Sha512, b"");
    let id = ContentId::of(&digest);

    let mut lines = Vec::new();
    for kind in [
        ChangeKind::Upload(id, 7),
        ChangeKind::Reference(id, 7),
        ChangeKind::Manifest(digest, 7),
        ChangeKind::Removal(Some(id)),
        ChangeKind::Removal(None),
    ] {
        let file = Change::with_id(&name, kind.clone(), Timestamp(1000), [1; 6]).file;
        assert_eq!(Change::parse(&file, &name).unwrap().kind, kind);
        lines.push(file);
    }

    let repository = RepositoryCount {
        manifests: [(id, vec![(id, 7)])].into(),
        removed: [id].into(),
        uploads: [(id, 7)].into(),
        last_removal: Some(Timestamp(500)),
        tags: 2,
    };
    let count = QuotaCount {
        prefixes: vec![None, Some(name.clone())],
        counted_at: Timestamp(1000),
        merged: ["0.a".to_owned()].into(),
        repositories: [(name, repository)].into(),
    };
    let content = count.encode().unwrap();
    assert_eq!(QuotaCount::decode(&content), Some(count));

    lines.push(hex::encode(content));
    assert_eq!(
        lines.join("\n"),
        include_str!("../../tests/golden/quotas-1.txt").trim_end()
    );
}
