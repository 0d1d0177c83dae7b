//! `axolotl build-images`: packs this program into the images of a node, the registry and a whole
//! chain.

use std::{
    fs,
    io::{self, Read},
    os::unix::fs::{DirBuilderExt, PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::Context;
use axolotl_client::output;
use axolotl_common::crypto::random_bytes;
use clap::Args;
use sha2::{Digest, Sha256};

use crate::local::docker::client;

const DOCKERFILE: &str = include_str!("../../../../docker/Dockerfile.prebuilt");
/// The image label that holds the digest of the program and the Dockerfile. It shows whether an
/// image is current; Docker's own cache would first upload the whole program.
const INPUTS_LABEL: &str = "org.axolotl.inputs";
/// The path of the running program, valid even if its file was replaced.
const PROGRAM: &str = "/proc/self/exe";

/// Arguments of `axolotl build-images`.
#[derive(Args, Clone, Debug)]
pub struct BuildImagesArgs {
    /// Tag of the images.
    #[arg(long, default_value = "latest")]
    tag: String,
}

/// Builds the images that are missing or hold another program.
///
/// # Errors
/// When Docker fails.
pub fn run(args: &BuildImagesArgs) -> anyhow::Result<ExitCode> {
    client::check_engine()?;
    for (image, is_new) in build_targets(&args.tag, &["node", "registry", "chain"])? {
        output::print(&if is_new {
            format!("built {image}\n")
        } else {
            format!("{image} is up to date\n")
        })?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Builds the node and registry images unless they are current. Returns each image's name, and
/// whether it had to be built.
pub(super) fn build(tag: &str) -> anyhow::Result<Vec<(String, bool)>> {
    build_targets(tag, &["node", "registry"])
}

/// Does what [`build`] does, for the given stages of the Dockerfile.
pub(super) fn build_targets(tag: &str, targets: &[&str]) -> anyhow::Result<Vec<(String, bool)>> {
    let inputs = digest_of_inputs()?;

    // The build context is a copy of the program, so create it only when an image needs it.
    let mut context = None;
    let mut images = Vec::new();
    for &target in targets {
        let image = format!("axolotl-{target}:{tag}");
        let label = format!("{{{{index .Config.Labels \"{INPUTS_LABEL}\"}}}}");
        let is_current = client::docker(&["image", "inspect", "--format", &label, &image])
            .is_ok_and(|found| found == inputs);

        if !is_current {
            let context = match &context {
                Some(context) => context,
                None => context.insert(DockerBuildContext::new().context("preparing the images")?),
            };
            let mut command = Command::new("docker");
            command.args(["build", "--quiet", "--target", target, "--tag", &image]);
            client::output(
                command
                    .arg(format!("--label={INPUTS_LABEL}={inputs}"))
                    .arg(&context.0),
            )?;
        }
        images.push((image, !is_current));
    }
    Ok(images)
}

/// Returns the value of [`INPUTS_LABEL`] for this program.
fn digest_of_inputs() -> io::Result<String> {
    let mut hasher = Sha256::new_with_prefix(DOCKERFILE);
    let mut program = fs::File::open(PROGRAM)?;
    let mut buffer = vec![0; 64 << 10];
    loop {
        match program.read(&mut buffer)? {
            0 => return Ok(hex::encode(hasher.finalize())),
            length => hasher.update(&buffer[..length]),
        }
    }
}

/// A temporary directory with the Dockerfile and the image's files.
struct DockerBuildContext(PathBuf);

impl DockerBuildContext {
    fn new() -> anyhow::Result<Self> {
        let name = format!("axolotl-images-{}", hex::encode(random_bytes::<8>()));
        let path = std::env::temp_dir().join(name);
        fs::DirBuilder::new().mode(0o700).create(&path)?;
        let context = Self(path);

        fs::write(context.0.join("Dockerfile"), DOCKERFILE)?;
        fs::create_dir(context.0.join("empty"))?;
        context.add(Path::new(PROGRAM), Path::new("bin/axolotl"))?;
        symlink("axolotl", context.0.join("files/bin/axolotl-registry"))?;
        for library in libraries()? {
            context.add(&library, library.strip_prefix("/")?)?;
        }
        Ok(context)
    }

    /// Copies a file into the image, readable by the image's user whatever the umask is.
    fn add(&self, file: &Path, path_in_image: &Path) -> io::Result<()> {
        let root = self.0.join("files");
        let copy = root.join(path_in_image);
        fs::create_dir_all(copy.parent().unwrap_or(&root))?;
        fs::copy(file, &copy)?;

        copy.ancestors()
            .take_while(|path| path.starts_with(&root))
            .try_for_each(|path| fs::set_permissions(path, fs::Permissions::from_mode(0o755)))
    }
}

impl Drop for DockerBuildContext {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Returns the shared libraries of this program and their loader. The image needs them if the
/// program is linked dynamically, as it is by `cargo install`.
fn libraries() -> anyhow::Result<Vec<PathBuf>> {
    if cfg!(target_feature = "crt-static") {
        return Ok(Vec::new());
    }
    let listing = client::output(Command::new("ldd").arg(std::env::current_exe()?))?;
    let paths = listing
        .split_whitespace()
        .filter(|word| word.starts_with('/'));
    Ok(paths.map(PathBuf::from).collect())
}
