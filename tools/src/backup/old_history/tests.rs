use std::{cell::Cell, ffi::OsString, path::Path};

use axolotl_archive::{ArchiveStore, BucketCredentials};
use axolotl_common::Hash;
use axolotl_old_chain::{
    ChainCopyWriter,
    sample::{CHAIN_ID, SampleBlock, SampleChain},
};
use axolotl_service::backup_url::BackupUrl;
use axolotl_settings::{SettingSources, saved::SavedSettings};
use serde_json::json;

use super::{settings::CommandLocation, *};

fn history_url(text: &str) -> OldBlockSource {
    OldBlockSource::HistoryUrl {
        text: text.to_owned(),
        proxy: None,
        no_proxy: None,
        ca_file: None,
    }
}

fn copy_of(directory: &Path, blocks: &[SampleBlock]) -> OldBlockSource {
    let mut writer = ChainCopyWriter::open(directory, CHAIN_ID).unwrap();
    for block in blocks {
        writer.append(block.proven()).unwrap();
    }
    writer.commit().unwrap();
    history_url(directory.to_str().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_source_adds_what_it_can_prove_and_nothing_is_copied_twice() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name);
    let blocks_with = |transfers| {
        let mut chain = SampleChain::default();
        Vec::from_iter((0..40).map(|_| chain.next_block(transfers)))
    };
    let blocks = blocks_with(1);
    let other_chain = copy_of(&path("other"), &blocks_with(0));
    let later_blocks = copy_of(&path("later"), &blocks[13..]);
    let earlier_blocks = copy_of(&path("earlier"), &blocks[..13]);

    let url = BackupUrl::Directory(path("archive"));
    let store = ArchiveStore::create(&url, &BucketCredentials::default()).unwrap();
    let archive = Archive::create(store, "a password", Hash([1; 32])).unwrap();
    let hash = Hash(blocks[39].proven().hash.0);
    let list = || OldHistory::list_up_to(&archive, Height(39), hash, CHAIN_ID).unwrap();
    let copied_bytes = Cell::new(0);
    let copier = OldBlockCopier {
        archive: &archive,
        part_bytes: 4_000,
        on_bytes: &|bytes| copied_bytes.update(|sum| sum + bytes),
    };
    let fill = |sources: &[OldBlockSource]| {
        with_any(sources, |reader| copier.fill(&mut list(), reader, &|_| {}))
    };

    let no_source = fill(&[]).unwrap_err();
    assert!(is_excused(&no_source, true) && !is_excused(&no_source, false));

    // Without its key, the directory refuses writes.
    std::fs::rename(path("archive/key.age"), path("key")).unwrap();
    let not_written = fill(std::slice::from_ref(&later_blocks)).unwrap_err();
    assert!(!is_excused(&not_written, true));
    std::fs::rename(path("key"), path("archive/key.age")).unwrap();

    let error = fill(&[other_chain, later_blocks]).unwrap_err().to_string();
    assert!(error.contains("block 39 is not the one") && error.contains("no block 12"));
    assert_eq!(list().missing(), BlockRanges::of(Height(0), Height(12)));

    fill(std::slice::from_ref(&earlier_blocks)).unwrap();
    assert!(list().is_complete());
    assert!(archive.old_history_parts(Height(0)).count() > 2);
    assert!(list().verify(&archive, &mut |_| {}).unwrap().is_empty());

    copied_bytes.set(0);
    fill(&[earlier_blocks]).unwrap();
    assert_eq!(copied_bytes.get(), 0);
}

fn saved(settings: &[(&str, &str, &str)]) -> SavedSettings {
    let settings = Vec::from_iter(settings.iter().map(|(role, name, value)| {
        json!({ "role": role, "name": name, "value": value, "is_file": false, "is_security": false })
    }));
    serde_json::from_value(json!({ "settings": settings, "files": {}, "is_complete": true }))
        .unwrap()
}

#[test]
fn credentials_go_only_to_the_party_that_they_are_for() {
    const OLD_NODE: &str = "http://name:secret@127.0.0.1:7000";
    let own = SettingSources::default();
    let sources_at = |location| {
        let settings = OldHistorySettings {
            own: &own,
            saved: Some(saved(&[
                ("gateway", "HISTORY_URL", OLD_NODE),
                ("gateway", "GATEWAY_TOKEN_FILE", "/token"),
                ("registry", "GATEWAY_PORT", "8000"),
                ("registry", "GATEWAY_URL", "https://rpc.example"),
            ])),
            location,
            local_gateway: None,
        };
        settings.sources()
    };
    let gateway = |url: &str, token_file: Option<&str>| OldBlockSource::Gateway {
        url: url.to_owned(),
        token_file: token_file.map(Into::into),
        ca_file: None,
        is_service_name: false,
    };

    let on_same_machine = [
        history_url(OLD_NODE),
        gateway("http://127.0.0.1:8000", Some("/token")),
        gateway("https://rpc.example", Some("/token")),
    ];
    assert!(sources_at(CommandLocation::SameMachine) == on_same_machine);
    assert!(sources_at(CommandLocation::OtherMachine) == [gateway("https://rpc.example", None)]);
    assert!(!history_url(OLD_NODE).to_string().contains("secret"));
}

#[test]
fn an_entry_for_the_gateway_alone_does_not_give_up_the_backup_of_the_old_history() {
    let none = SettingSources::default();
    let of_role = |role| saved(&[(role, "WITHOUT", "tokens,old-history")]);
    assert!(settings::is_given_up(&none, Some(&of_role("registry"))));
    assert!(!settings::is_given_up(&none, Some(&of_role("gateway"))));

    let flags = [("WITHOUT".to_owned(), OsString::from("old-history"))];
    assert!(settings::is_given_up(&none.with_flags(flags.into()), None));
}
