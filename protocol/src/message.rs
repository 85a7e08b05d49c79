//! Messages: the record format used in the CommitLog and in pull responses, and its parts.

pub mod batch;
pub mod compressed;
pub mod id;
pub mod properties;
pub mod recall;
pub mod receipt;
pub mod record;
pub mod sys_flag;
pub mod tags;
