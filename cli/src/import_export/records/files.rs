//! Reads the files of one command in their order, each with its own format, encoding and header.

use super::{Input, args::Format, couchdb::Revisions, dynamodb_export, mapping::Mapping, pages::Pages};
use crate::{
    failure::Failure,
    import_export::{
        load::{Place, Severity::Warning, Sink},
        source,
    },
    input::is_dash,
    output::Output,
};
use anyhow::{Context as _, Result};
use indicatif::ProgressBar;
use std::{fmt, path::PathBuf};

/// The context of an error that names its file, which therefore need not be named again.
#[derive(Debug)]
pub(super) struct Unreadable(pub(super) PathBuf);

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "failed to read {}", self.0.display())
    }
}

#[derive(Clone)]
pub(super) struct File {
    pub(super) path: PathBuf,
    /// The number of its records, if a manifest gives it.
    pub(super) records: Option<u64>,
    /// The warning for a file that belongs to an export, but is not there.
    pub(super) missing: Option<&'static str>,
}

impl File {
    pub(super) fn at(path: PathBuf) -> File {
        File { path, records: None, missing: None }
    }
}

#[derive(Clone)]
pub(super) struct Files {
    files: Vec<File>,
    /// Whether messages name the file, which they do unless the command names a single one.
    are_named: bool,
    mapping: Mapping,
    pub(super) bar: ProgressBar,
}

impl Files {
    /// Checks that all paths exist, and replaces each directory with its files.
    pub(super) fn list(paths: &[PathBuf], mapping: Mapping) -> Result<Files> {
        if paths.iter().filter(|path| is_dash(path)).count() > 1 {
            return Err(Failure::usage("standard input can be read only once", "give - only once").into());
        }
        if paths.len() > 1 && mapping.args.table.key_by_line {
            let what = "--key-by-line would give the rows of several files the same keys";
            return Err(Failure::usage(what, "import each file by itself, with its own --prefix").into());
        }
        let (mut files, mut are_named) = (Vec::new(), paths.len() > 1);
        for path in paths {
            let unreadable = || Unreadable(path.clone());
            if is_dash(path) || !path.metadata().with_context(unreadable)?.is_dir() {
                files.push(File::at(path.clone()));
            } else if mapping.args.format == Some(Format::Dynamodb) {
                files.extend(dynamodb_export::files(path).with_context(unreadable)?);
                are_named = true;
            } else {
                let what = "these options are for files of records, not for a directory";
                let hint = format!("name its files, as in {}", path.join("*").display());
                return Err(Failure::usage(what, hint).into());
            }
        }
        Ok(Files { files, are_named, mapping, bar: ProgressBar::hidden() })
    }

    pub(super) fn show_progress(&mut self, output: Output) {
        self.bar = source::bar(self.files.iter().map(|file| file.path.as_path()), output);
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.files.iter().map(|file| file.path.display().to_string()).collect()
    }

    pub(super) fn can_be_read_twice(&self) -> bool {
        self.files.iter().all(|file| file.missing.is_some() || source::can_be_read_twice(&file.path))
    }

    /// Opens a file. Returns `None` if there is nothing to read.
    pub(super) fn open(&self, index: usize) -> Result<Option<Input>> {
        let Some(File { path, missing: None, .. }) = self.files.get(index) else { return Ok(None) };
        let mut source = source::open_with(path, &self.bar)?;
        // DynamoDB writes an empty file for each empty partition.
        if self.are_named && self.mapping.args.format == Some(Format::Dynamodb) {
            let start = source::peek(&mut source, &|start| !start.is_empty());
            if self.named(index, start.map_err(anyhow::Error::from))?.is_empty() {
                return Ok(None);
            }
        }
        self.named(index, Input::open(source, path, self.mapping.clone())).map(Some)
    }

    /// Reads all files. The caller opens the first, so that a wrong option fails before the import begins.
    pub(super) fn read(&self, mut first: Option<Input>, sink: &mut Sink) -> Result<()> {
        let (mut pages, mut revisions) = (Pages::default(), Revisions::new()?);
        for (index, file) in self.files.iter().enumerate() {
            sink.file = self.are_named.then_some(index);
            let sent_before = sink.sent;
            let input = if index == 0 { first.take() } else { self.open(index)? };
            if let Some(input) = input {
                let read = if self.mapping.args.pages {
                    input.read_part(&mut pages, &mut revisions, sink)
                } else {
                    input.read(&mut revisions, sink)
                };
                self.named(index, read)?;
            }
            if let Some(message) = file.missing {
                sink.note(Place::line(1), Warning, message);
            } else if file.records.is_some_and(|records| records != sink.sent - sent_before) {
                sink.note(
                    Place::line(1),
                    Warning,
                    "the file does not have the number of items that the manifest gives",
                );
            }
        }
        pages.finish(sink);
        Ok(())
    }

    fn named<T>(&self, index: usize, result: Result<T>) -> Result<T> {
        match result {
            Err(error) if self.are_named && !error.is::<Unreadable>() => {
                Err(error.context(self.files[index].path.display().to_string()))
            }
            result => result,
        }
    }
}
