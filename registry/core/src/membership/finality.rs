//! The highest block that the registry can prove to be final (decision 63). Disks that end below it may be old copies.

use std::time::Duration;

use axolotl_common::{CommitCertificate, registry_api::ArchiveEnd};

use super::chain::Chain;
use crate::{
    Now, mutant,
    types::{
        effect::Output,
        stored::{Certified, Write},
    },
};

/// Shortest time between two writes. It is below the heartbeat interval, so that a lone validator's every report is stored.
const WRITE_INTERVAL: Duration = Duration::from_secs(4);
/// How long after its start the registry lets nodes wait for the archive, which must not become necessary for blocks.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// See the [module](self).
#[derive(Clone, Debug)]
pub(crate) struct Finality {
    highest: Option<Certified>,
    /// From the archive, of an epoch that this store has not reached. It cannot be verified, so it is never stored.
    ahead: Option<Certified>,
    is_stored: bool,
    next_write: Now,
    awaits_archive: bool,
}

impl Finality {
    pub(crate) fn restored(highest: Option<Certified>, awaits_archive: bool) -> Self {
        Self {
            highest,
            ahead: None,
            is_stored: true,
            next_write: Now::ZERO,
            awaits_archive,
        }
    }

    /// Returns the highest certificate, unless an operator has given up its timeline.
    pub(crate) fn highest(&self, chain: &Chain) -> Option<&CommitCertificate> {
        let ahead = on_timeline(self.ahead.as_ref(), chain)
            .filter(|one| one.epoch > chain.validators.epoch());
        ahead.or(on_timeline(self.highest.as_ref(), chain))
    }

    /// Whether the archiver is about to say how far the archive reaches.
    pub(crate) fn reads_archive(&self, now: Now) -> bool {
        self.awaits_archive && now < ARCHIVE_TIMEOUT
    }

    /// Handles the end of the archive.
    pub(crate) fn archived(&mut self, chain: &Chain, end: ArchiveEnd, out: &mut Output) {
        let ArchiveEnd {
            timeline,
            certificate,
        } = end;
        self.awaits_archive = false;
        self.ahead = certificate.clone().map(|certificate| Certified {
            timeline,
            certificate,
        });
        self.reported(chain, certificate, out);
    }

    /// Handles a reported certificate. Only the validators in force prove anything: retired keys may have been stolen.
    pub(crate) fn reported(
        &mut self,
        chain: &Chain,
        certificate: Option<CommitCertificate>,
        out: &mut Output,
    ) {
        let is_final = |one: &CommitCertificate| {
            one.verify(&chain.document.chain(), &chain.validators)
                .is_ok()
        };
        let is_news = |one: &CommitCertificate| {
            on_timeline(self.highest.as_ref(), chain)
                .is_none_or(|known| one.is_beyond(known.epoch, known.height))
        };
        if let Some(certificate) = certificate.filter(is_news).filter(is_final) {
            let timeline = chain.timeline();
            (self.highest, self.is_stored) = (
                Some(Certified {
                    timeline,
                    certificate,
                }),
                false,
            );
        }
        if let Some(highest) = &self.highest
            && !self.is_stored
            && out.at.now >= self.next_write
            && !mutant!(CertificateNotStored)
        {
            out.persist(Write::Certified(highest.clone()));
            (self.is_stored, self.next_write) = (true, out.at.now + WRITE_INTERVAL);
        }
    }
}

fn on_timeline<'a>(known: Option<&'a Certified>, chain: &Chain) -> Option<&'a CommitCertificate> {
    known
        .filter(|one| one.timeline == chain.timeline())
        .map(|one| &one.certificate)
}
