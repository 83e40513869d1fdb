//! Implements the Dockerfile language, as in Docker's Dockerfile reference, in pure functions from text to values.
//!
//! [`parse`] turns a text into a [`Dockerfile`]: directives and instructions in which nothing is expanded, and every
//! word has its [`Span`]. [`Lexer`] expands words; [`GlobalScope`] and [`StageScope`] supply the variables. [`StagePlan`]
//! determines which stages a target needs and what each `FROM`, `--from` and `from=` refers to. [`IgnoreFile`] matches
//! `.dockerignore`. [`check`] implements the build checks, and [`describe`] answers `--call`: a target's parameters,
//! the targets, and the findings of the checks.
//!
//! Nothing here reads files, contacts registries or depends on the time.

mod ast;
pub mod check;
pub mod describe;
mod error;
mod expand;
mod flags;
mod frontend;
mod ignore;
mod instructions;
mod limits;
mod mount;
mod parse;
mod pattern;
mod plan;
mod reader;
mod scope;
mod script;
mod span;
mod text;
mod words;

#[cfg(test)]
mod parse_tests;

pub use ast::{
    AddInstruction, ArgDecl, BoolFlag, CacheSharing, CheckDirective, CommandForm, CopyArguments, CopyInstruction,
    CopySource, Dockerfile, FromInstruction, Healthcheck, Heredoc, Instruction, InstructionKind, MountFlag, MountKind,
    NameValuePair, NetworkMode, ParserDirectives, RunDevice, RunInstruction, SecurityMode, SpannedWord,
};
pub use error::Error;
pub use expand::{ExpandError, ExpandedWord, Lexer};
pub use frontend::is_dockerfile;
pub use hoist_oci::Platform;
pub use ignore::{IgnoreFile, RuleMatches, ignore_file_names};
pub use limits::{MAX_FILE_BYTES, check_size};
pub use parse::{parse, parse_trigger};
pub use plan::{PlannedStage, StageOrigin, StagePlan};
pub use scope::VARIABLE_OVERHEAD_BYTES;
pub use scope::{BUILDER_ARGS, GlobalScope, PLATFORM_ARGS, PROXY_ARGS, StageScope, expand_pairs};
pub use script::RunScript;
pub use span::{SourcePos, Span};
pub use words::closest_match;
