//! Resolves the executable of a release, for nodes that run as processes.

use std::{os::unix::fs::PermissionsExt, path::Path};

use super::RuntimeFault;

/// The execute bits of a file's mode, for owner, group and others.
const EXECUTE_BITS: u32 = 0o111;

/// Returns the canonical path of an executable. Symbolic links are resolved once, because their
/// targets may change later.
pub(super) fn program(name: &str) -> Result<String, RuntimeFault> {
    let path = Path::new(name);
    let file_error = RuntimeFault::file;
    let path = path.canonicalize().map_err(file_error(path))?;
    let metadata = path.metadata().map_err(file_error(&path))?;

    let is_program = metadata.is_file() && metadata.permissions().mode() & EXECUTE_BITS != 0;
    match path.to_str().filter(|_| is_program) {
        Some(path) => Ok(path.to_owned()),
        None => Err(RuntimeFault::NoProgram { path }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_path_must_be_an_executable_file_and_a_symlink_resolves_to_its_target() {
        let dir = tempfile::tempdir().unwrap();
        let real = dir.path().canonicalize().unwrap().join("axolotl-2");
        let link = dir.path().join("current");
        std::os::unix::fs::symlink(&real, &link).unwrap();
        let find = |path: &Path| program(path.to_str().unwrap());
        assert!(matches!(find(&link), Err(RuntimeFault::File { .. })));
        std::fs::write(&real, "#!/bin/sh\n").unwrap();
        assert!(matches!(find(&link), Err(RuntimeFault::NoProgram { .. })));
        std::fs::set_permissions(&real, PermissionsExt::from_mode(0o755)).unwrap();
        assert_eq!(find(&link).unwrap(), real.to_str().unwrap());
        assert!(
            find(dir.path()).is_err(),
            "it is a directory, not an executable"
        );
    }
}
