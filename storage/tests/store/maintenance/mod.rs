//! Backup, restore, export, import, verification and recovery: no loss is silent, and no revision goes back.

mod backups;
mod exports;
mod fixture;
mod incremental;
mod recovery;
mod replace;
