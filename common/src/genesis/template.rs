//! Genesis templates: geth's genesis JSON without validators, from which a registry forms the genesis of a chain.
//!
//! A template may have an `axolotl` object with any of its fields but those that the registry adds: the validators and
//! the authority key. Fields that are left out get the defaults of the release that forms the genesis, and the
//! document names them, so that no later release reads another value.

use std::fmt;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{
    AxolotlGenesis, DEFAULT_EXIT_VETO_MS, DEFAULT_MIN_TERM_BLOCKS, DEV_CHAIN_ID, FieldFault,
    GenesisDocument, GenesisError, Timing, chain_config, check_numbers, dev_alloc,
    text_after_accounts,
};
use crate::{
    crypto::PublicKey,
    ids::Hash,
    limits::{DEFAULT_MAX_LOG_BYTES, default_gas_limit},
    membership::Member,
    owners::Founder,
    params::{AccountAddress, Wei},
    text_hash::Beginning,
};

/// Largest template that is held in memory, bytes: some 25,000 accounts with a balance. Each node receives its genesis in the
/// answer to its registration, and a registry of 256 MB holds several such answers at once. A larger one stays in a file.
pub const MAX_TEMPLATE_BYTES: usize = 2 << 20;
/// `axolotl.timing.batchTimeoutMs` where a template has neither that nor `minBlockIntervalMs`: at light load a chain stores at
/// most four blocks a second in the long run.
pub const DEFAULT_BATCH_TIMEOUT_MS: u64 = 250;
/// Fields of the `axolotl` object that the registry adds.
const ADDED: [(&str, &str); 2] = [
    ("validators", "axolotl.validators"),
    ("authorityKey", "axolotl.authorityKey"),
];
const SHORT_SIGNATURES: &str = "shortSignatures";
/// Parts of a document in which nothing is filled in: there a field that the template lacks is a difference.
const COMPLETE: [&str; 2] = ["alloc", "config"];
/// Longest value that a difference shows, characters: code of contracts has thousands.
const SHOWN_CHARS: usize = 48;

/// A genesis document without validators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GenesisTemplate {
    document: Map<String, Value>,
    axolotl: Map<String, Value>,
    /// The canonical text up to the end of the accounts, where they are in a file and not in `document`.
    accounts: Option<Beginning>,
}

/// A field in which a template and the genesis of a chain differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// Path of the field.
    pub field: String,
    /// Value in the template, if there is one.
    pub template: Option<Value>,
    /// Value in the genesis of the chain, if there is one.
    pub chain: Option<Value>,
}

impl Difference {
    /// Lists the first few, which say which chain it is.
    pub fn summary(all: &[Self]) -> String {
        const SHOWN: usize = 5;
        let mut shown: Vec<String> = all.iter().take(SHOWN).map(ToString::to_string).collect();
        if all.len() > SHOWN {
            shown.push(format!("and {} more", all.len() - SHOWN));
        }
        shown.join("; ")
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |value: &Option<Value>| match value {
            None => "nothing".to_owned(),
            Some(value) => {
                let text = value.to_string();
                match text.char_indices().nth(SHOWN_CHARS) {
                    None => text,
                    Some((end, _)) => format!("{}…", &text[..end]),
                }
            }
        };
        let (template, chain) = (shown(&self.template), shown(&self.chain));
        write!(f, "{}: {template}, the chain has {chain}", self.field)
    }
}

impl GenesisTemplate {
    /// Reads a template from JSON text.
    ///
    /// # Errors
    /// When the text is no JSON object, or names what the registry adds.
    pub fn parse(text: &[u8]) -> Result<Self, GenesisError> {
        let not_json = |error: serde_json::Error| GenesisError::NotJson {
            detail: error.to_string(),
        };
        let mut document: Map<String, Value> = serde_json::from_slice(text).map_err(not_json)?;
        let axolotl = match document.remove("axolotl") {
            None | Some(Value::Null) => Map::new(),
            Some(Value::Object(axolotl)) => axolotl,
            Some(_) => {
                let detail = "expected an object".to_owned();
                let fault = FieldFault::Unreadable { detail };
                return Err(GenesisError::Field {
                    field: "axolotl",
                    fault,
                });
            }
        };
        if let Some((_, field)) = ADDED.iter().find(|(name, _)| axolotl.contains_key(*name)) {
            let fault = FieldFault::AddedByRegistry;
            return Err(GenesisError::Field { field, fault });
        }
        Ok(Self {
            document,
            axolotl,
            accounts: None,
        })
    }

    /// Returns the template with accounts that stay in a file, in place of its own.
    #[must_use]
    pub fn with_accounts_in_file(mut self, accounts: Beginning) -> Self {
        self.document.remove("alloc");
        self.accounts = Some(accounts);
        self
    }

    /// Returns whether the template asks for short signatures; `None` if it leaves that open.
    pub fn short_signatures(&self) -> Option<bool> {
        self.axolotl.get(SHORT_SIGNATURES)?.as_bool()
    }

    /// Returns the template with short signatures, unless it names that field itself.
    #[must_use]
    pub fn preferring_short_signatures(mut self) -> Self {
        self.axolotl.entry(SHORT_SIGNATURES).or_insert(true.into());
        self
    }

    /// Returns the template with compact storage, unless it names that field itself.
    #[must_use]
    pub fn preferring_compact_storage(mut self) -> Self {
        self.axolotl.entry("compactStorage").or_insert(true.into());
        self
    }

    /// Returns its `alloc` object, unless the accounts are in a file.
    pub fn alloc_mut(&mut self) -> Option<&mut Map<String, Value>> {
        self.document.get_mut("alloc")?.as_object_mut()
    }

    /// Returns the template of a development chain: chain id 7777, and ten accounts whose keys everybody knows.
    pub fn development(timing: &Timing) -> Self {
        let mut document = Map::new();
        document.insert("config".to_owned(), chain_config(DEV_CHAIN_ID));
        document.insert("alloc".to_owned(), dev_alloc().into());
        let mut axolotl = Map::new();
        axolotl.insert("timing".to_owned(), json!(timing));
        axolotl.insert("unprotectedTransactions".to_owned(), true.into());
        axolotl.insert(super::FEE_MULTIPLE_FIELD.to_owned(), 1.into());
        axolotl.insert("development".to_owned(), true.into());
        Self {
            document,
            axolotl,
            accounts: None,
        }
    }

    /// Returns the keys that the template's owners name as the first validators. Empty without owners, and where they are
    /// malformed, which [`Self::form`] reports.
    pub fn validator_keys(&self) -> Vec<PublicKey> {
        let owners = self.axolotl.get("owners");
        let owners = owners.and_then(|owners| Vec::<Founder>::deserialize(owners).ok());
        let owners = owners.into_iter().flatten();
        owners.flat_map(|owner| owner.validators).collect()
    }

    /// Returns the genesis of a chain with these validators. `timestamp`, in seconds since 1970, is the time of block 0
    /// where the template has none.
    ///
    /// # Errors
    /// When the chain id or a field of the `axolotl` object is missing or wrong.
    pub fn form(
        &self,
        validators: &[Member],
        authority: &PublicKey,
        timestamp: u64,
    ) -> Result<GenesisDocument, GenesisError> {
        let mut axolotl = self.axolotl.clone();
        let timing = axolotl.entry("timing").or_insert_with(|| json!({}));
        if let Value::Object(timing) = timing {
            if !timing.contains_key("minBlockIntervalMs") {
                let timeout = timing.entry("batchTimeoutMs");
                timeout.or_insert(DEFAULT_BATCH_TIMEOUT_MS.into());
            }
            let veto = timing.entry("exitVetoMs");
            veto.or_insert(DEFAULT_EXIT_VETO_MS.into());
        }
        axolotl
            .entry("maxLogBytes")
            .or_insert(DEFAULT_MAX_LOG_BYTES.into());
        axolotl
            .entry("minTermBlocks")
            .or_insert(DEFAULT_MIN_TERM_BLOCKS.into());
        axolotl.insert("validators".to_owned(), json!(validators));
        axolotl.insert("authorityKey".to_owned(), json!(authority));
        let axolotl = AxolotlGenesis::deserialize(Value::Object(axolotl)).map_err(|error| {
            let detail = error.to_string();
            let fault = FieldFault::Unreadable { detail };
            GenesisError::Field {
                field: "axolotl",
                fault,
            }
        })?;
        let mut document = self.document.clone();
        let gas_limit = default_gas_limit(&axolotl.timing);
        for (field, value) in [("timestamp", timestamp), ("gasLimit", gas_limit)] {
            let entry = document.entry(field);
            entry.or_insert_with(|| format!("{value:#x}").into());
        }
        document.insert("axolotl".to_owned(), json!(axolotl));
        let document = Value::Object(document);
        let Some(accounts) = &self.accounts else {
            return GenesisDocument::from_value(document);
        };
        check_numbers(&document)?;
        let hash = hash_of(accounts, &document).ok_or(GenesisError::Field {
            field: "alloc",
            fault: FieldFault::NotFirst,
        })?;
        GenesisDocument::without_alloc(document, hash)
    }

    /// Returns whether the template has a fixed fee and the chain began without a bound. That is no difference: a script that
    /// writes its template at each start must still match the chain that it made with an earlier release.
    pub fn fixes_fee_unlike(&self, chain: &GenesisDocument) -> bool {
        self.axolotl
            .get(super::FEE_MULTIPLE_FIELD)
            .is_some_and(|multiple| multiple == 1)
            && chain.axolotl().max_base_fee_multiple.is_none()
    }

    /// Returns where the genesis of a chain is not one that this template gives, in the order of the fields. What a
    /// template leaves out was filled in when the genesis was formed, and does not count.
    pub fn differences(&self, chain: &GenesisDocument) -> Vec<Difference> {
        let mut found = Vec::new();
        let mut template = self.document.clone();
        let mut axolotl = self.axolotl.clone();
        if self.fixes_fee_unlike(chain) {
            axolotl.remove(super::FEE_MULTIPLE_FIELD);
        }
        normalise::<AccountAddress>(axolotl.get_mut("feeRecipient"));
        normalise::<Wei>(axolotl.get_mut("blockReward"));
        template.insert("axolotl".to_owned(), axolotl.into());
        for (name, value) in &template {
            let is_complete = COMPLETE.contains(&name.as_str());
            compare(
                name,
                value,
                chain.value().get(name),
                is_complete,
                &mut found,
            );
        }
        if let Some(accounts) = &self.accounts
            && hash_of(accounts, chain.value()) != Some(chain.hash())
        {
            found.push(Difference {
                field: "alloc".to_owned(),
                template: Some(format!("{} bytes of accounts", accounts.length()).into()),
                chain: Some("other accounts".into()),
            });
        }
        found
    }
}

/// Rewrites a value that has several spellings in the one that a formed genesis has.
fn normalise<T: serde::Serialize + serde::de::DeserializeOwned>(value: Option<&mut Value>) {
    if let Some(value) = value
        && let Ok(read) = T::deserialize(&*value)
    {
        *value = json!(read);
    }
}

/// Returns the hash of the document with these accounts and these other fields.
fn hash_of(accounts: &Beginning, fields: &Value) -> Option<Hash> {
    accounts.hash_with(text_after_accounts(fields)?.as_bytes())
}

/// Adds the differences between a value of a template and that of a chain. `is_complete`: fields that only the chain has
/// are differences, too.
fn compare(
    field: &str,
    template: &Value,
    chain: Option<&Value>,
    is_complete: bool,
    found: &mut Vec<Difference>,
) {
    // A genesis leaves out what is false or has no value.
    let is_left_out = chain.is_none() && matches!(template, Value::Null | Value::Bool(false));
    if chain == Some(template) || is_left_out {
        return;
    }
    let (Value::Object(ours), Some(Value::Object(theirs))) = (template, chain) else {
        found.push(Difference {
            field: field.to_owned(),
            template: Some(template.clone()),
            chain: chain.cloned(),
        });
        return;
    };
    for (name, value) in ours {
        let path = format!("{field}.{name}");
        compare(&path, value, theirs.get(name), is_complete, found);
    }
    let added = theirs.iter().filter(|(name, _)| !ours.contains_key(*name));
    found.extend(added.filter(|_| is_complete).map(|(name, value)| {
        let field = format!("{field}.{name}");
        let (template, chain) = (None, Some(value.clone()));
        Difference {
            field,
            template,
            chain,
        }
    }));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        crypto::KeyPair,
        genesis::DEV_ACCOUNTS,
        ids::{NodeId, VolumeId},
    };

    fn validators() -> Vec<Member> {
        let member = |i: u8| Member {
            node_id: NodeId::numbered(i.into()),
            public_key: KeyPair::from_seed(&[i; 32]).public(),
            volume_id: VolumeId([i; 16]),
        };
        (1..=4).map(member).collect()
    }

    #[test]
    fn a_template_matches_its_chain_however_it_spells_recipient_and_reward() {
        let axolotl = json!({ "feeRecipient": DEV_ACCOUNTS[0], "blockReward": "0x10", "maxCodeBytes": 49_152 });
        let text = json!({ "config": { "chainId": 5 }, "axolotl": axolotl }).to_string();
        let template = GenesisTemplate::parse(text.as_bytes()).unwrap();
        let formed = form(&template).unwrap();
        assert_eq!(template.differences(&formed), []);
        let params = crate::ChainParams::of_genesis(&formed);
        let expected = format!(
            "max-code-bytes=49152 fee-recipient={} block-reward=16wei",
            DEV_ACCOUNTS[0].to_lowercase()
        );
        assert_eq!(
            params.changes_from(&crate::ChainParams::default()),
            expected
        );
    }

    fn form(template: &GenesisTemplate) -> Result<GenesisDocument, GenesisError> {
        let authority = KeyPair::from_seed(&[9; 32]).public();
        template.form(&validators(), &authority, 1_767_225_600)
    }

    fn template(value: &Value) -> Result<GenesisTemplate, GenesisError> {
        GenesisTemplate::parse(value.to_string().as_bytes())
    }

    #[test]
    fn what_a_template_leaves_out_is_filled_in() {
        let plain = json!({ "config": chain_config(4242), "alloc": {} });
        let formed = form(&template(&plain).unwrap()).unwrap();
        assert_eq!(formed.chain().id.0, 4242);
        let (value, axolotl) = (formed.value(), formed.axolotl());
        assert_eq!(axolotl.validators, validators());
        assert!(axolotl.authority_key.is_some());
        assert_eq!(axolotl.timing.min_block_interval_ms, 0);
        assert_eq!(value["axolotl"]["timing"]["batchTimeoutMs"], 250);
        assert_eq!(value["timestamp"], "0x6955b900");
        assert_eq!(value["gasLimit"], "0x1374780");
        // Named in the document, so that no later release reads another default.
        assert_eq!(value["axolotl"]["timing"]["proposeMs"], 600);
        assert_eq!(value["axolotl"]["maxLogBytes"], DEFAULT_MAX_LOG_BYTES);
        assert_eq!(value["axolotl"]["minTermBlocks"], DEFAULT_MIN_TERM_BLOCKS);

        let own = json!({
            "config": chain_config(4242), "alloc": {}, "timestamp": "0x1", "gasLimit": "0xffffff",
            "axolotl": { "baseFeeFloor": 0, "timing": { "minBlockIntervalMs": 0 } },
        });
        let formed = form(&template(&own).unwrap()).unwrap();
        assert_eq!(formed.value()["gasLimit"], "0xffffff");
        assert_eq!(formed.value()["timestamp"], "0x1");
        assert_eq!(formed.axolotl().base_fee_floor, 0);
        assert_eq!(formed.axolotl().timing.min_block_interval_ms, 0);
    }

    #[test]
    fn an_explicit_pace_is_kept_and_is_no_difference() {
        for (timing, batch_timeout, pause) in [
            (json!({ "minBlockIntervalMs": 0 }), None, 0),
            (json!({ "minBlockIntervalMs": 900 }), None, 900),
            (json!({ "batchTimeoutMs": 0 }), Some(0), 0),
            (json!({ "batchTimeoutMs": 900 }), Some(900), 900),
            (
                json!({ "minBlockIntervalMs": 50, "batchTimeoutMs": 900 }),
                Some(900),
                50,
            ),
        ] {
            let axolotl = json!({ "timing": timing });
            let own = json!({ "config": chain_config(4242), "alloc": {}, "axolotl": axolotl });
            let own = template(&own).unwrap();
            let chain = form(&own).unwrap();
            let found = &chain.axolotl().timing;
            assert_eq!(found.batch_timeout_ms, batch_timeout, "{timing}");
            assert_eq!(found.pause_ms(), pause, "{timing}");
            assert!(own.differences(&chain).is_empty(), "{timing}");
        }
    }

    #[test]
    fn a_new_chain_has_the_exit_veto_unless_its_template_declines() {
        for (timing, expected) in [
            (json!({}), Some(json!(3_000))),
            (json!({ "exitVetoMs": 9_000 }), Some(json!(9_000))),
            // Left out, so that earlier releases accept the genesis.
            (json!({ "exitVetoMs": null }), None),
        ] {
            let axolotl = json!({ "timing": timing });
            let own = json!({ "config": chain_config(4242), "alloc": {}, "axolotl": axolotl });
            let own = template(&own).unwrap();
            let chain = form(&own).unwrap();
            let found = chain.value()["axolotl"]["timing"].get("exitVetoMs");
            assert_eq!(found, expected.as_ref(), "{timing}");
            assert!(own.differences(&chain).is_empty(), "{timing}");
        }
    }

    #[test]
    fn a_development_chain_has_the_ten_accounts() {
        let formed = form(&GenesisTemplate::development(&Timing::default())).unwrap();
        assert_eq!(formed.chain().id.0, DEV_CHAIN_ID);
        assert!(formed.axolotl().development);
        let timing = Timing {
            exit_veto_ms: Some(DEFAULT_EXIT_VETO_MS),
            ..Timing::default()
        };
        assert_eq!(formed.axolotl().timing, timing);
        let alloc = formed.value()["alloc"].as_object().unwrap();
        assert!(
            DEV_ACCOUNTS
                .iter()
                .all(|address| alloc.contains_key(*address))
        );
    }

    #[test]
    fn faults_name_their_field() {
        for (wrong, named) in [
            (json!([]), "not JSON"),
            (json!({ "axolotl": 1 }), "`axolotl`: expected an object"),
            (
                json!({ "axolotl": { "validators": [] } }),
                "axolotl.validators",
            ),
            (
                json!({ "axolotl": { "authorityKey": "" } }),
                "axolotl.authorityKey",
            ),
            (json!({ "alloc": {} }), "config.chainId"),
            (
                json!({ "config": { "chainId": 1 }, "axolotl": { "timing": { "batchTimeoutMs": 5001 } } }),
                "batchTimeoutMs`: 5001 is above emptyBlockIntervalMs",
            ),
            (
                json!({ "config": { "chainId": 1 }, "axolotl": { "gasFree": true } }),
                "gasFree",
            ),
        ] {
            let error = template(&wrong).and_then(|template| form(&template));
            let error = error.unwrap_err().to_string();
            assert!(error.contains(named), "{wrong}: {error}");
        }
    }

    #[test]
    fn differences_to_a_chain_are_named() {
        let alloc = json!({ "0x01": { "balance": "0x5" } });
        let own = json!({ "config": chain_config(4242), "alloc": alloc });
        let chain = form(&template(&own).unwrap()).unwrap();
        let differences = |change: &dyn Fn(&mut Value)| -> Vec<String> {
            let mut changed = own.clone();
            change(&mut changed);
            let found = template(&changed).unwrap().differences(&chain);
            found.iter().map(ToString::to_string).collect()
        };
        assert_eq!(differences(&|_| {}), [""; 0]);
        assert_eq!(
            differences(&|value| value["config"]["chainId"] = 4343.into()),
            ["config.chainId: 4343, the chain has 4242"]
        );
        assert_eq!(
            differences(&|value| value["alloc"] = json!({ "0x02": {} })),
            [
                "alloc.0x02: {}, the chain has nothing",
                "alloc.0x01: nothing, the chain has {\"balance\":\"0x5\"}"
            ]
        );
        assert_eq!(
            differences(&|value| value["axolotl"] = json!({ "baseFeeFloor": 0 })),
            ["axolotl.baseFeeFloor: 0, the chain has 1000000000"]
        );
        // The defaults, spelled out.
        let defaults = json!({ "baseFeeFloor": 1_000_000_000, "maxBaseFeeMultiple": 1, "unprotectedTransactions": false });
        assert_eq!(
            differences(&|value| value["axolotl"] = defaults.clone()),
            [""; 0]
        );
        let development = GenesisTemplate::development(&Timing::default());
        assert!(!development.differences(&chain).is_empty());
    }
}
