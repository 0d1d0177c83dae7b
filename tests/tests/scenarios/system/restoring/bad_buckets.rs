//! Backup and restore through a bucket that fails, or has other rules than SeaweedFS.

mod proxy;

use std::{
    fs,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use axolotl_client::accounts::SigningAccount;
use axolotl_common::Height;
use axolotl_tests::{
    Dice,
    cluster::START,
    damage::files,
    load,
    old_history::OldHistory,
    processes::{self, Signal},
    s3::{KEY_IDS, S3Server},
    wait,
};
use parking_lot::Mutex;

use self::proxy::{Fault, MESSAGE, Proxy};
use super::{
    COMMAND, CONSENTS, Shell, archivers,
    bad_archives::heights_of,
    buckets::{add_ballast, write_heavy_template},
    check_history, client, history, lose_site,
    packs::{interrupt, write_history},
    voters,
};

const SECRETS: &str = "--password-file pass --credentials-file s3.env";
const INTERNAL: Fault = Fault::Error(500, "InternalError");
const THROTTLED: Fault = Fault::Error(503, "SlowDown");
const EXPIRED: Fault = Fault::Error(400, "ExpiredToken");

/// Random faults, and scripted ones for the requests that chance would rarely hit.
struct Weather {
    dice: Dice,
    /// Each entry strikes once, at the next request with this method and this text in its head.
    script: Vec<(&'static str, &'static str, Fault)>,
    /// The valid key, and the expired one.
    keys: [&'static str; 2],
    credentials: String,
    file: PathBuf,
}

impl Weather {
    fn fault(&mut self, head: &str) -> Option<Fault> {
        if head.contains(&format!("Credential={}/", self.keys[1])) {
            return Some(EXPIRED);
        }
        let due = self
            .script
            .iter()
            .position(|(method, part, _)| head.starts_with(method) && head.contains(part));
        let fault = match due {
            Some(index) => self.script.remove(index).2,
            None if self.dice.one_in(8) => {
                self.dice
                    .pick(&[Fault::Reset, INTERNAL, THROTTLED, EXPIRED])
            }
            None => return None,
        };
        if fault == EXPIRED {
            self.keys.reverse();
            let new = self.file.with_extension("new");
            let written = fs::write(&new, self.credentials.replace(KEY_IDS[0], self.keys[0]));
            written
                .and_then(|()| fs::rename(new, &self.file))
                .expect("the test's directory is writable");
        }
        Some(fault)
    }
}

/// Returns the keys of the packs that hold a block, and are not cut down to a few bytes.
async fn packs_with(s3: &S3Server, height: u64) -> anyhow::Result<Vec<String>> {
    let listing = s3.listing().await?;
    let packs = listing.split("<Contents>").skip(1).filter_map(|object| {
        let field = |name| object.split_once(&format!("<{name}>"))?.1.split('<').next();
        let (key, size) = (field("Key")?, field("Size")?.parse::<u64>().ok()?);
        let holds = heights_of(key.as_ref())?.contains(&height);
        (key.contains("/packs/") && holds && size > 100).then(|| key.to_owned())
    });
    Ok(packs.collect())
}

fn kill_archivers(shell: &Shell) -> anyhow::Result<()> {
    for pid in archivers(shell)? {
        // It fails only if the process has exited.
        let _ = processes::signal(pid, Signal::KILL);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_archived_block_is_restored_despite_faults_and_expiring_keys() -> anyhow::Result<()> {
    let (s3, shell) = (S3Server::start().await?, Shell::new()?);
    fs::write(shell.path("s3.env"), s3.credentials())?;
    let script = vec![
        ("PUT", "/blocks/", EXPIRED),
        ("HEAD", "/bases/", Fault::Stall),
        ("PUT", "partNumber=1", Fault::Reset),
        ("PUT", "partNumber=2", EXPIRED),
        ("POST", "uploadId=", Fault::Reset),
        ("PUT", "/packs/", Fault::Reset),
        ("PUT", "/packs/", Fault::Stall),
    ];
    let weather = Arc::new(Mutex::new(Weather {
        dice: Dice::new("bad buckets"),
        script,
        keys: KEY_IDS,
        credentials: s3.credentials(),
        file: shell.path("s3.env"),
    }));
    let (proxy, shared) = (Proxy::start(&s3).await?, Arc::clone(&weather));
    proxy.set(move |head| shared.lock().fault(head));
    let url = &proxy.url;

    let gateway = shell
        .up(
            &format!("BACKUP_URL={url} BACKUP_CREDENTIALS_FILE=s3.env"),
            "--nodes 1",
        )
        .await?;
    let old = write_history(&gateway).await?;
    // Only after the first base does all the ballast go into one pack, of several parts.
    shell.archived(old.last).await?;
    add_ballast(&gateway).await?;
    // The archiver dies in the middle of a pack.
    let backup = format!("backup {url} {SECRETS}");
    let mut command = shell.command(&backup)?.spawn()?;
    wait::until("a stalled pack", COMMAND, async || {
        let script = weather.lock().script.clone();
        ensure!(script.iter().all(|(_, part, _)| *part != "/packs/"));
        Ok(())
    })
    .await?;
    command.kill().await?;
    kill_archivers(&shell)?;
    shell.run(&backup).await?;
    let last = shell.archive_transfer(&gateway).await?.block_number;
    let expected = history(&gateway, shell.archived(last).await?).await?;
    lose_site(&shell).await?;

    weather.lock().script.extend([
        ("GET", ".snapshot.age", Fault::Stall),
        ("GET", "range: bytes=", EXPIRED),
        ("GET", "range: bytes=", Fault::Reset),
        ("GET", "/packs/", Fault::Reset),
        ("GET", "/packs/", THROTTLED),
    ]);
    shell
        .run(&format!("restore {url} {SECRETS} {CONSENTS}"))
        .await?;
    check_history(&client(&voters(&shell, 1, &[]).await?[0])?, &expected).await?;
    old.check(&gateway).await?;

    // The new timeline repairs the packs of its parent.
    let mut dice = Dice::new("bad buckets: packs");
    for content in [None, Some("rotten")] {
        let height = dice.pick(&Vec::from_iter(1..=old.last));
        for key in packs_with(&s3, height).await? {
            s3.replace(&key, content).await?;
        }
        // It checks the archive when it opens it.
        kill_archivers(&shell)?;
        wait::until("the repair", COMMAND, async || {
            ensure!(!packs_with(&s3, height).await?.is_empty());
            Ok(())
        })
        .await?;
    }
    let newer = OldHistory::write(&gateway, &SigningAccount::dev(4), 5).await?;
    let last = shell.archived(newer.last).await?;
    wait::until("the status to vouch for all", COMMAND, async || {
        let archive = shell.status().await?.backup_archive.context("no archive")?;
        ensure!(
            archive.oldest_restorable_height == Some(Height(1)),
            "{archive:?}"
        );
        Ok(())
    })
    .await?;
    let expected = history(&gateway, last).await?;
    lose_site(&shell).await?;

    // Neither the command nor the first archiver finishes the history.
    interrupt(&shell, &format!("restore {url} {SECRETS}"), &gateway).await?;
    shell.run("down").await?;
    shell.run("BACKFILL_RATE=1000 up --detach").await?;
    wait::until("the history", COMMAND, async || {
        check_history(&gateway, &expected).await
    })
    .await?;
    old.check(&gateway).await?;
    newer.check(&gateway).await?;
    let unused = weather.lock().script.clone();
    ensure!(unused.is_empty(), "no request met {unused:?}");
    shell.run("down").await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn packs_in_cold_storage_are_named_and_served_soon_after_they_return() -> anyhow::Result<()> {
    const CAUSE: &str = "is in cold storage";

    let s3 = S3Server::start().await?;
    let shell = Shell::new()?;
    fs::write(shell.path("s3.env"), s3.credentials())?;
    let proxy = Proxy::start(&s3).await?;
    let archive = format!("{} {SECRETS}", proxy.url);
    let gateway = shell.up("", "--nodes 1").await?;
    let history = write_history(&gateway).await?;
    shell
        .run(&format!("backup {archive} --cpu-percent 100"))
        .await?;
    lose_site(&shell).await?;

    proxy.set(|head| {
        let reads_pack = head.starts_with("GET") && head.contains("/packs/");
        reads_pack.then_some(Fault::Error(403, "InvalidObjectState"))
    });
    shell
        .refuses(&format!("backup verify {archive}"), CAUSE)
        .await?;
    let settings = format!(
        "BACKUP_URL={} BACKUP_PASSWORD_FILE=pass BACKUP_CREDENTIALS_FILE=s3.env",
        proxy.url
    );
    shell
        .refuses(&format!("{settings} restore {archive} {CONSENTS}"), CAUSE)
        .await?;
    shell.backup_fails(CAUSE).await?;
    wait::until("the archiver to try the packs", COMMAND, async || {
        let has_tried = |file: &PathBuf| {
            fs::read_to_string(file).is_ok_and(|log| log.contains("cannot read old blocks"))
        };
        ensure!(files(&shell.path("chain"))?.iter().any(has_tried));
        Ok(())
    })
    .await?;

    proxy.set(|_| None);
    wait::until("the history", COMMAND, async || {
        history.check(&gateway).await
    })
    .await?;
    shell.run("down").await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_work_whether_s3_requires_or_rejects_checksums_and_s3_errors_are_quoted()
-> anyhow::Result<()> {
    let (s3, shell) = (S3Server::start().await?, Shell::new()?);
    fs::write(shell.path("s3.env"), s3.credentials())?;
    let proxy = Proxy::start(&s3).await?;
    add_ballast(&shell.up("", "--nodes 1").await?).await?;
    let archive = format!("{} {SECRETS}", proxy.url);
    let backup = format!("backup {archive} --cpu-percent 100 --keep 1");
    // Object Lock, and then a server without checksums.
    for (is_required, refusal) in [
        (true, Fault::Error(400, "InvalidRequest")),
        (false, Fault::Error(501, "NotImplemented")),
    ] {
        proxy.set(move |head| {
            let is_upload = head.starts_with("PUT") || head.contains("?uploads");
            (is_upload && head.contains("x-amz-checksum-") != is_required).then_some(refusal)
        });
        shell.run(&backup).await?;
        shell.run(&format!("backup verify {archive}")).await?;
        let objects = s3.listing().await?;
        ensure!(
            objects.matches(".snapshot.age</Key>").count() == 1,
            "{objects}"
        );
    }
    proxy.set(|head| {
        head.starts_with("PUT")
            .then_some(Fault::Error(400, "QuotaExceeded"))
    });
    let reason = format!(".snapshot.age: the server answers 400 QuotaExceeded: \"{MESSAGE}\"");
    shell.refuses(&backup, &reason).await?;
    shell.run("down").await?;
    shell.0.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_upload_survives_an_s3_outage_longer_than_the_nodes_stream_timeout()
-> anyhow::Result<()> {
    const OUTAGE: Duration = Duration::from_secs(35);
    let (s3, shell) = (S3Server::start().await?, Shell::new()?);
    fs::write(shell.path("s3.env"), s3.credentials())?;
    // More than a part and the buffers of the sockets hold.
    write_heavy_template(&shell, "heavy.json", 5).await?;
    load::transact(
        &shell.up("", "--nodes 1 --genesis heavy.json").await?,
        0,
        START,
    )
    .await?;
    let (proxy, mut started) = (Proxy::start(&s3).await?, None);
    proxy.set(move |head| {
        (head.contains(".snapshot.age?partNumber=")
            && started.get_or_insert_with(Instant::now).elapsed() < OUTAGE)
            .then_some(THROTTLED)
    });
    let archive = format!("{} {SECRETS}", proxy.url);
    let (succeeded, _, notes) = shell
        .output(&format!("backup {archive} --cpu-percent 100"))
        .await?;
    ensure!(
        succeeded && notes.matches("; retrying").count() == 1,
        "{notes}"
    );
    shell.run(&format!("backup verify {archive}")).await?;
    shell.run("down").await?;
    shell.0.finish().await
}
