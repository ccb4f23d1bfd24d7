//! Writes a node's files. The main configuration comes last, so it exists only if the others do.

use std::fs;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use conclave_runtime::commands::check_owner;
use conclave_runtime::config::NodeConfig;
use conclave_runtime::config::internal::output_directories;
use conclave_runtime::node::offline::OfflineNode;
use conclave_runtime::system;

use crate::layout::Layout;
use crate::seal::{BLOCKS_FILE, SealChoice};
use crate::settings::Settings;

/// The configuration of an earlier run; `None` if the directory is free for a new one.
pub(crate) fn existing(layout: &Layout) -> anyhow::Result<Option<NodeConfig>> {
    let directory = layout.directory.display();
    match layout.read(MAIN_FILE)?.map(|bytes| system::text::decode(&bytes)) {
        Some(text) if text.contains(SIGNATURE) => return layout.load().map(Some),
        Some(text) if !PACKAGED.contains(&text.as_str()) => bail!(
            "{directory} has a {MAIN_FILE} of your own, and setup never overwrites; move it away, \
             choose another --dir, or start the server and run `conclave operator init`"
        ),
        _ => {}
    }
    for entry in fs::read_dir(&layout.directory)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let is_read = Path::new(&name).extension().is_some_and(|it| it == "hcl" || it == "json");
        ensure!(
            !is_read || name.starts_with(['.', '#']) || [MAIN_FILE, BLOCKS_FILE].contains(&&*name),
            "the server would read {name} in {directory} as configuration; move it away, or choose \
             another --dir"
        );
    }
    let [data, ..] = layout.paths().map(|path| layout.directory.join(path));
    layout.as_node(|| check_owner(&data))?;
    OfflineNode::check_stopped(&data)?;
    OfflineNode::check_empty(&data).map(|()| None)
}

/// Writes `text`, which is the rendering of `settings` with any changes for a joining node.
pub(crate) fn write(
    layout: &Layout,
    settings: &Settings,
    text: &str,
) -> anyhow::Result<NodeConfig> {
    let config = NodeConfig::parse(text, &layout.directory)?;
    ensure!(
        matches!(settings.seal, SealChoice::Blocks(_)) || layout.read(BLOCKS_FILE)?.is_none(),
        "{} configures another seal; move it away",
        layout.directory.join(BLOCKS_FILE).display()
    );
    let ([data, logs, _], outputs) = (layout.paths(), output_directories(&config));
    for directory in
        [data, logs].map(Path::new).into_iter().chain(outputs.iter().map(AsRef::as_ref))
    {
        layout.create_directory(directory)?;
    }
    layout.allow_writing(&outputs)?;
    settings.seal.save(layout)?;
    let is_packaged = |bytes: &Vec<u8>| PACKAGED.iter().any(|text| text.as_bytes() == bytes);
    if let Some(example) = layout.read(MAIN_FILE)?.filter(is_packaged) {
        layout.create(EXAMPLE_FILE, &example)?;
        fs::remove_file(layout.directory.join(MAIN_FILE)).context("cannot rename the example")?;
        eprintln!("Renamed the package's unchanged {MAIN_FILE} to {EXAMPLE_FILE}.");
    }
    layout.create(MAIN_FILE, text.as_bytes())?;
    layout.load()
}

pub(crate) const MAIN_FILE: &str = "conclave.hcl";
const EXAMPLE_FILE: &str = "conclave.hcl.example";
const SIGNATURE: &str = "Written by `conclaved setup`";
/// The package's example, and that of releases up to 0.3.0, which an upgrade leaves in place.
const PACKAGED: [&str; 2] =
    [include_str!("../../../../ops/packaging/conclave.hcl"), include_str!("earlier-example.hcl")];
