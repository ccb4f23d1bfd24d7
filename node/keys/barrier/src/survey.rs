//! Looking at what is in a directory without relying on it: for what shows, counts or sweeps.

use bytes::Bytes;

use crate::error::BarrierError;
use crate::ledger::Child;
use crate::listing::Names;
use crate::path::Path;
use crate::places;
use crate::transaction::{CLEAR_SEGMENTS, PAGE_CHILDREN, Transaction};

/// Where a piece of a survey ended.
#[derive(Debug, Clone)]
pub struct SurveyMark {
    /// The key that the names are spelled by.
    key_id: u8,
    /// None where nothing under that key was looked at yet.
    after: Option<Child>,
}

impl Transaction {
    /// At most `limit` names of a flat directory's children, in no useful order, for what only shows
    /// or sweeps: no condition holds them to the moment of the commit, and own writes are not in.
    ///
    /// # Errors
    /// `BadName`, `Damaged`, `Ledger`.
    pub fn survey(&self, directory: &Path, limit: usize) -> Result<Names, BarrierError> {
        let (mut names, mut mark) = (Vec::new(), None);
        while names.len() < limit {
            let page = (limit - names.len()).min(PAGE_CHILDREN);
            let (piece, end) = self.survey_piece(directory, mark.as_ref(), page)?;
            names.extend(piece);
            mark = end;
            if mark.is_none() {
                return Ok(Names { names, more: false });
            }
        }
        let (next, _) = self.survey_piece(directory, mark.as_ref(), 1)?;
        Ok(Names { names, more: !next.is_empty() })
    }

    /// At most `limit` names of a directory's children after where the last piece ended: a walk over
    /// all of them that holds few at a time. As with [`Self::survey`], no condition holds them to the
    /// moment of the commit; pieces may be of different views, and what stands in all is met, once
    /// unless its name was spelled anew meanwhile. Only in a mount's own directory, in a turn to a lower
    /// key id, may such a name be left to the next walk.
    ///
    /// # Errors
    /// `BadName`, `Damaged`, `Ledger`.
    pub fn survey_piece(
        &self,
        directory: &Path,
        mark: Option<&SurveyMark>,
        limit: usize,
    ) -> Result<(Vec<String>, Option<SurveyMark>), BarrierError> {
        // Names move from the old key to the new one, so the old ones are looked at first.
        let mut spellings = self.spellings(directory)?;
        if let Some(at) =
            mark.and_then(|mark| spellings.iter().position(|(id, _)| *id == mark.key_id))
        {
            spellings.truncate(at + 1);
        }
        let mut spellings = spellings.into_iter().rev();
        let Some((key_id, segments)) = spellings.next() else { return Ok((Vec::new(), None)) };
        let after = mark.filter(|mark| mark.key_id == key_id).and_then(|mark| mark.after.as_ref());
        let sealed = self.sealed_children(directory, &segments, after, limit)?;
        let last = sealed.last().filter(|_| sealed.len() == limit).cloned();
        let end = match last {
            Some(last) => Some(SurveyMark { key_id, after: Some(last) }),
            None => spellings.next().map(|(key_id, _)| SurveyMark { key_id, after: None }),
        };
        let mut opener = self.name_opener(directory)?;
        let mut names = Vec::with_capacity(sealed.len());
        for child in sealed.iter().filter(|child| directory.flat || !places::is_own(&child.name)) {
            let mut name = opener.open(&segments[CLEAR_SEGMENTS..], &child.name)?;
            if child.directory {
                name.push('/');
            }
            names.push(name);
        }
        Ok((names, end))
    }

    pub(crate) fn sealed_children(
        &self,
        directory: &Path,
        segments: &[Bytes],
        after: Option<&Child>,
        limit: usize,
    ) -> Result<Vec<Child>, BarrierError> {
        if !directory.flat {
            return Ok(self.view.children(segments, after, limit)?);
        }
        let names = self.view.flat_names(segments, after.map(|child| &child.name), limit)?;
        Ok(names.into_iter().map(|name| Child { name, directory: false }).collect())
    }

    /// How many rows stand in a directory and in all below it, at the cost of the directories. Own
    /// writes are not in. With `exactly` the commit fails where any has come or gone since.
    ///
    /// # Errors
    /// `BadName`, `Ledger`.
    pub fn count(&mut self, directory: &Path, exactly: bool) -> Result<u64, BarrierError> {
        let mut count = 0;
        let spellings = self.spellings(directory)?.into_iter();
        let mut rest: Vec<_> = spellings.map(|(_, segments)| segments.to_vec()).collect();
        while let Some(segments) = rest.pop() {
            if exactly {
                self.note_directory(&segments)?;
            }
            let (rows, directories) = self.view.tally(&segments)?;
            count += rows;
            rest.extend(directories.into_iter().map(|name| [&segments[..], &[name]].concat()));
        }
        Ok(count)
    }

    /// When a child of a directory last appeared or went; 0 where it has none. No condition holds it
    /// to the moment of the commit.
    ///
    /// # Errors
    /// `BadName`, `Ledger`.
    pub fn changed_at(&self, directory: &Path) -> Result<u64, BarrierError> {
        let mut newest = 0;
        for (_, segments) in self.spellings(directory)? {
            newest = newest.max(self.view.directory_revision(&segments)?);
        }
        Ok(newest)
    }
}
