//! The paths that 3ac985c has added for the deprecated items.
#![expect(unused_imports)]

use cairn_client::legacy::{
    Comparison, File, Handle, LOAN, Locked, Names, NamespaceSync, Probe, Succession, control, data, fs,
    rights,
};
