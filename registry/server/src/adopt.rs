//! Makes the store for an existing chain, from its genesis, its authority key and its records.
//!
//! This module reads and verifies those files. [`adoption_writes`] decides what the store gets.

mod carry_over;

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail, ensure};
use axolotl_common::{
    Appointment, Authority, EpochRecord, KeyPair, PublicKey, SignedRecord,
    authority::AppointmentFile,
    genesis::GenesisDocument,
    membership::{RecordKind, follow_records},
    recovery::check_restart,
    short_form::SignatureForm,
};
use axolotl_files::{copy_text, write_atomic};
use axolotl_large_genesis::staged::{GENESIS_FILE, SUMMARY_FILE};
use axolotl_registry::{
    authority::{SecretError, load_or_make_key, read_key, replace, write_key},
    store::{self, Store},
};
use axolotl_registry_core::{
    AuthoritySigner,
    kernel::membership::adoption::{SurvivingChain, adoption_writes},
    stored::StoredGenesis,
};
use axolotl_service::user_file;
use axolotl_storage::genesis_file::{GenesisSummary, is_large, read_genesis};
use serde::de::DeserializeOwned;

pub use self::carry_over::{accept_loss, carry_over, merge_audit_trails};

/// Returns the path of the file that appoints the authority key, which is needed if the genesis
/// names a different key.
pub fn appointment_path(data_dir: &Path) -> PathBuf {
    data_dir.join("appointment.json")
}

/// Reads an appointment. Returns `None` if there is no such file.
///
/// # Errors
/// When the file cannot be read.
pub fn read_appointment(path: &Path) -> anyhow::Result<Option<Box<Appointment>>> {
    let name = || path.display().to_string();
    match user_file::read_up_to(path, u64::MAX) {
        Ok(text) => Ok(Some(serde_json::from_str(&text).with_context(name)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(name),
    }
}

/// The files with the chain's records, and with the proof that a key is the chain's authority. The
/// key in the genesis needs no proof.
#[derive(Clone, Copy, Debug, Default)]
pub struct AuthorityProofFiles<'a> {
    /// The appointment. If owners made it, the file also contains the chain's epoch records.
    pub appointment_file: Option<&'a Path>,
    /// All records since the genesis.
    pub epoch_records_file: Option<&'a Path>,
    /// The record of a restart.
    pub restart_record_file: Option<&'a Path>,
}

impl AuthorityProofFiles<'_> {
    /// Returns the records in these files, oldest first. The last one is verified.
    fn records(&self, document: &GenesisDocument) -> anyhow::Result<Vec<SignedRecord>> {
        if let Some(restart_file) = self.restart_record_file {
            // The earlier records need no check: only those that the restart's hashes lead to count.
            let earlier = self.epoch_records_file.map(read_json).transpose()?;
            let mut records: Vec<SignedRecord> = earlier.unwrap_or_default();
            records.push(read_restart(document, restart_file)?);
            return Ok(records);
        }

        let (file, records) = match (self.epoch_records_file, self.appointment_file) {
            (Some(file), _) => (file, read_json(file)?),
            (None, Some(file)) if file.exists() => (
                file,
                read_json::<AppointmentFile>(file)
                    .context("expected the file that `appoint` wrote")?
                    .records_since_genesis
                    .unwrap_or_default(),
            ),
            _ => return Ok(Vec::new()),
        };

        if let Err(broken) = follow_records(document, &records) {
            bail!(
                "{}: {broken}; specify a file that `axolotl snapshot verify --records` or `axolotl owner appoint` wrote \
                 with the same genesis",
                file.display()
            );
        }
        Ok(records)
    }
}

/// Reads a restart record, and checks that it is signed and approved.
fn read_restart(document: &GenesisDocument, file: &Path) -> anyhow::Result<SignedRecord> {
    let name = || file.display().to_string();
    let signed: SignedRecord = read_json(file)?;
    ensure!(
        signed.record.kind == RecordKind::Restart,
        "{}: it contains a different record; specify the file that `axolotl snapshot restart sign` wrote",
        name()
    );

    let chain = document.chain();
    let authorities = document.axolotl().authorities();
    ensure!(
        authorities
            .signer(&chain, signed.record.ownership.as_deref(), &signed)
            .is_some(),
        "{}: the authority of the chain did not sign it",
        name()
    );
    check_restart(&chain, &authorities, &signed).with_context(name)?;
    Ok(signed)
}

fn read_json<T: DeserializeOwned>(file: &Path) -> anyhow::Result<T> {
    let name = || file.display().to_string();
    serde_json::from_str(&user_file::read_up_to(file, u64::MAX).with_context(name)?)
        .with_context(name)
}

/// Makes a store in `data_dir` for the chain of `genesis`, and copies the authority key from
/// `key_backup` to `key_file`.
///
/// If that key is not the one in the genesis, `credentials` name its appointment. `password`
/// decrypts and encrypts the key files. Repeating the call with the same files changes nothing.
///
/// # Errors
/// When the files do not belong together, or the store belongs to another chain.
pub fn adopt(
    data_dir: &Path,
    key_file: &Path,
    genesis: &Path,
    key_backup: &Path,
    credentials: AuthorityProofFiles<'_>,
    password: Option<&str>,
) -> anyhow::Result<GenesisDocument> {
    let key = read_key(key_backup, password)?
        .with_context(|| format!("{}: there is no such file", key_backup.display()))?;

    adopt_with_signer(
        data_dir,
        genesis,
        credentials,
        &AuthoritySigner::Key(key),
        |key| {
            write_key(key_file, key, password)?;
            // Load the key file in the way that `serve` will.
            load_or_make_key(key_file, password, Some(key.public()))?;
            Ok(())
        },
    )
}

/// Works like [`adopt`] for an authority key that an external signer holds, so that only the public
/// key is known here.
///
/// # Errors
/// As [`adopt`].
pub fn adopt_with_external_signer(
    data_dir: &Path,
    genesis: &Path,
    key: PublicKey,
    credentials: AuthorityProofFiles<'_>,
) -> anyhow::Result<GenesisDocument> {
    let signer = AuthoritySigner::Outside(key);
    adopt_with_signer(data_dir, genesis, credentials, &signer, |_| Ok(()))
}

/// Checks that the chain of `document` obeys the authority `key`. `genesis` is the path of the
/// document, for error messages.
fn check_authority(
    key: PublicKey,
    document: &GenesisDocument,
    newest: &EpochRecord,
    appointment: Option<&Appointment>,
    genesis: &Path,
) -> anyhow::Result<()> {
    let authorities = document.axolotl().authorities();
    let authority = authorities.appointed_authority(
        &document.chain(),
        newest.ownership.as_deref(),
        appointment,
    );

    match (authorities.first_authority_key, authority) {
        (Some(_), None) if newest.charter().is_some() => bail!(
            "the appointment lacks approvals: it needs the owners of more than two thirds of the seats in epoch {} (`axolotl owner \
             appoint`), and any offline keys (`axolotl authority appoint`)",
            newest.number
        ),
        (Some(_), None) => bail!(
            "the appointment is not approved by the offline keys of the genesis {}; let its holders complete it with \
             `axolotl authority appoint`",
            genesis.display()
        ),
        (_, Some(authority)) if authority.key == key => Ok(()),
        (_, Some(Authority { key: expected, .. })) => {
            bail!("the key given is that of authority {key}, but the chain's is {expected}")
        }
        (None, None) => bail!(
            "the genesis {} names no authority key: its membership is fixed, and no registry can \
             speak for it",
            genesis.display()
        ),
    }
}

/// Makes room for the registry of `authority`, if an earlier registry was started on an empty
/// `data_dir` and formed no chain. The unused store and its generated key move to `unused-*`.
pub fn set_aside_unused(data_dir: &Path, authority: PublicKey) -> anyhow::Result<()> {
    let directory = store::directory(data_dir);
    if !directory.is_dir() {
        return Ok(());
    }

    // The caller reports a store that is in use or cannot be read.
    let Ok(stored) = Store::open(&directory).and_then(|store| store.load()) else {
        return Ok(());
    };
    if stored.genesis.is_some() {
        return Ok(());
    }
    let Some(start) = stored.registry_starts.keys().next_back() else {
        return Ok(());
    };

    let unused_dir = data_dir.join(format!("unused-{}", start.id));
    let name = || unused_dir.display().to_string();
    axolotl_files::create_private_dir(&unused_dir)?;

    let key_file = data_dir.join("authority_key");
    if stored.authority_key != Some(authority) && key_file.exists() {
        fs::rename(key_file, unused_dir.join("authority_key")).with_context(name)?;
    }
    fs::rename(directory, unused_dir.join("store")).with_context(name)
}

/// Makes the store. `save_key` writes the authority key, unless an external signer holds it.
fn adopt_with_signer(
    data_dir: &Path,
    genesis: &Path,
    credentials: AuthorityProofFiles<'_>,
    signer: &AuthoritySigner,
    save_key: impl FnOnce(&KeyPair) -> Result<(), SecretError>,
) -> anyhow::Result<GenesisDocument> {
    let key = signer.public();

    // A genesis that is too large for the store stays in a file, from which nodes get it.
    let large_genesis = if is_large(genesis) {
        Some(read_genesis(genesis, &env::temp_dir())?)
    } else {
        None
    };
    let (document, summary) = match &large_genesis {
        Some(head) => (head.document.clone(), head.summary()),
        None => {
            let text = user_file::read(genesis).with_context(|| genesis.display().to_string())?;
            GenesisSummary::or_document(text.as_bytes())
                .with_context(|| genesis.display().to_string())?
        }
    };

    let records = credentials.records(&document)?;
    let first_record = document.first_epoch_record();
    let newest = records.last().map_or(&first_record, |last| &last.record);
    let appointment = credentials
        .appointment_file
        .map(read_appointment)
        .transpose()?
        .flatten();
    check_authority(key, &document, newest, appointment.as_deref(), genesis)?;

    // Refuse a store of another chain or key. A store of this chain only gains the newer records.
    set_aside_unused(data_dir, key)?;
    let mut store = Store::open(&store::directory(data_dir))?;
    let stored = store.load()?;
    if let Some(stored_genesis) = &stored.genesis {
        let stored_hash = stored_genesis.read()?.hash();
        ensure!(
            stored_hash == document.hash(),
            "the store in {} belongs to another chain (genesis {stored_hash}); choose an empty directory",
            data_dir.display()
        );
    } else {
        ensure!(
            stored.authority_key.is_none_or(|known| known == key),
            "the store in {} belongs to another authority key; choose an empty directory",
            data_dir.display()
        );

        // Write the files before the store gets its genesis: a repeated call then skips them.
        if let AuthoritySigner::Key(key) = signer {
            save_key(key)?;
        }
        if let Some(appointment) = &appointment {
            let text = serde_json::to_vec_pretty(appointment)?;
            replace(&appointment_path(data_dir), 0o644, &text)?;
        }
        if let Some(head) = &large_genesis {
            copy_text(genesis, &data_dir.join(GENESIS_FILE))?;
            ensure!(
                head.is_file_unchanged(genesis)?,
                "{}: it changed while it was read; repeat the command when it is complete",
                genesis.display()
            );
        }
        if let Some(summary) = &summary {
            write_atomic(&data_dir.join(SUMMARY_FILE), &serde_json::to_vec(summary)?)?;
        }
    }

    let form = SignatureForm::short_if(document.initial_params().authority_signs_short_form);
    let signature = signer.sign(&first_record.signable(&document.chain()).bytes(form));
    let surviving = SurvivingChain {
        chain: document.chain(),
        authority_key: key,
        genesis: StoredGenesis {
            document: document.value().clone(),
            full_document_hash: (!document.has_alloc()).then(|| document.hash()),
            genesis_epoch_record: SignedRecord {
                authority_appointment: appointment,
                ..first_record.with_signature(signature)
            },
        },
        records,
    };

    for write in adoption_writes(&stored, surviving) {
        store.write(&write)?;
    }
    Ok(document)
}

#[cfg(test)]
mod tests {
    use axolotl_common::{
        Epoch, EpochRecord, Hash, Height, Member, NodeId, ValidatorSet, VolumeId,
        genesis::{AxolotlGenesis, dev_genesis},
        recovery::restart_record,
    };

    use axolotl_registry_core::stored::StoreWrite;

    use super::*;

    fn files(dir: &Path, authority: &KeyPair) -> Hash {
        let validators: Vec<Member> = (1..=4u8)
            .map(|i| Member {
                node_id: NodeId::numbered(i.into()),
                public_key: KeyPair::from_seed(&[i; 32]).public(),
                volume_id: VolumeId([i; 16]),
            })
            .collect();
        let axolotl: AxolotlGenesis = serde_json::from_value(serde_json::json!({
            "validators": validators, "authorityKey": authority.public(),
        }))
        .unwrap();
        let document = GenesisDocument::from_value(dev_genesis(&axolotl, 1)).unwrap();
        fs::write(dir.join("genesis.json"), document.value().to_string()).unwrap();
        document.hash()
    }

    /// Adopts the chain of the files in `dir`, into its directory `data`.
    fn adopt_in(dir: &Path, proofs: AuthorityProofFiles<'_>) -> anyhow::Result<GenesisDocument> {
        let data = dir.join("data");
        let (copy, genesis) = (data.join("authority_key"), dir.join("genesis.json"));
        adopt(&data, &copy, &genesis, &dir.join("key"), proofs, None)
    }

    /// The data directory of a registry that has adopted a chain, and the genesis of that.
    fn adopted(dir: &Path, authority: &KeyPair) -> (PathBuf, GenesisDocument) {
        files(dir, authority);
        write_key(&dir.join("key"), authority, None).unwrap();
        let document = adopt_in(dir, AuthorityProofFiles::default());
        (dir.join("data"), document.unwrap())
    }

    #[test]
    fn a_lost_store_is_rebuilt_from_the_genesis_and_the_authority_key() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let (authority, other) = (KeyPair::from_seed(&[9; 32]), KeyPair::from_seed(&[8; 32]));
        let hash = files(dir.path(), &authority);
        write_key(&path("key"), &authority, None).unwrap();
        write_key(&path("other"), &other, None).unwrap();

        let wrong = adopt(
            &path("data"),
            &path("data/authority_key"),
            &path("genesis.json"),
            &path("other"),
            AuthorityProofFiles::default(),
            None,
        );
        let wrong = wrong.unwrap_err().to_string();
        assert!(wrong.contains("the chain's is"), "{wrong}");
        for _ in 0..2 {
            let done = adopt(
                &path("data"),
                &path("data/authority_key"),
                &path("genesis.json"),
                &path("key"),
                AuthorityProofFiles::default(),
                None,
            );
            assert_eq!(done.unwrap().hash(), hash);
        }
        let store = Store::open(&store::directory(&path("data"))).unwrap();
        assert_eq!(store.authority().unwrap(), Some(authority.public()));
        let stored = store.load().unwrap();
        let labels: Vec<String> = stored.nodes.keys().map(ToString::to_string).collect();
        assert_eq!(labels, ["node1", "node2", "node3", "node4"]);
        assert!(
            stored.genesis.unwrap().genesis_epoch_record.verify(
                &GenesisDocument::parse(&fs::read(path("genesis.json")).unwrap())
                    .unwrap()
                    .chain(),
                &authority.public()
            )
        );
        assert_eq!(
            load_or_make_key(&path("data/authority_key"), None, Some(authority.public()))
                .unwrap()
                .public(),
            authority.public()
        );

        let mut begun = Store::open(&store::directory(&path("begun"))).unwrap();
        begun.write(&StoreWrite::Authority(other.public())).unwrap();
        drop(begun);
        let refused = adopt(
            &path("begun"),
            &path("begun/authority_key"),
            &path("genesis.json"),
            &path("key"),
            AuthorityProofFiles::default(),
            None,
        );
        assert!(
            refused
                .unwrap_err()
                .to_string()
                .contains("another authority key")
        );
    }

    #[test]
    fn a_rebuilt_store_continues_from_the_newest_of_the_supplied_epoch_records() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let authority = KeyPair::from_seed(&[9; 32]);
        let (data, document) = adopted(dir.path(), &authority);
        let chain = document.chain();
        let (mut last, mut records) = (document.first_epoch_record(), Vec::new());
        for number in [3, 4] {
            last = EpochRecord {
                number: Epoch(number),
                kind: RecordKind::Planned,
                predecessor_hash: last.hash(&chain),
                ..last
            };
            records.push(last.clone().sign(&chain, &authority));
        }
        let adopt = |records: &[SignedRecord]| {
            fs::write(path("records.json"), serde_json::to_vec(records).unwrap()).unwrap();
            let file = path("records.json");
            let proofs = AuthorityProofFiles {
                epoch_records_file: Some(&file),
                ..AuthorityProofFiles::default()
            };
            adopt_in(dir.path(), proofs)
        };
        assert!(adopt(&records[1..]).is_err(), "one is missing");
        for _ in 0..2 {
            adopt(&records).unwrap();
        }
        let store = Store::open(&store::directory(&data)).unwrap();
        let stored = store.load().unwrap();
        assert_eq!(stored.epoch_state.epoch_in_force, Epoch(4));
        assert_eq!(stored.epoch_records.len(), 2);
    }

    #[test]
    fn a_rebuilt_store_takes_its_validators_from_the_record_of_a_chain_restart() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let authority = KeyPair::from_seed(&[9; 32]);
        let (data, document) = adopted(dir.path(), &authority);
        let chain = document.chain();
        let old = ValidatorSet::new(
            &chain,
            &document.first_epoch_record(),
            document.axolotl().quorum_rule,
        );
        let members = [5, 6].map(|number: u8| Member {
            node_id: NodeId::numbered(number.into()),
            public_key: KeyPair::from_seed(&[number; 32]).public(),
            volume_id: VolumeId([number; 16]),
        });
        let record = restart_record(&old, (Height(7), Hash([7; 32])), members.into());
        let write = |key: &KeyPair| {
            let signed = record.clone().sign(&chain, key);
            fs::write(path("restart.json"), serde_json::to_vec(&signed).unwrap()).unwrap();
        };
        let file = path("restart.json");
        let proofs = AuthorityProofFiles {
            restart_record_file: Some(&file),
            ..AuthorityProofFiles::default()
        };

        write(&KeyPair::from_seed(&[8; 32]));
        let refused = adopt_in(dir.path(), proofs);
        assert!(refused.is_err());
        write(&authority);
        for _ in 0..2 {
            adopt_in(dir.path(), proofs).unwrap();
        }
        let stored = Store::open(&store::directory(&data))
            .unwrap()
            .load()
            .unwrap();
        assert_eq!(stored.epoch_state.epoch_in_force, record.number);
        let labels: Vec<String> = stored.nodes.keys().map(ToString::to_string).collect();
        assert_eq!(labels, ["node5", "node6"]);
    }
}
