//! Validates and measures chains without building them.
//!
//! One write can affect thousands of chains that share splitters and resolvers. Each shared splitter or resolver is visited once.

use super::{Compiler, InvalidChain, SHARES_MAX, STEPS_MAX, TargetRef, compile};
use crate::{View, chain::Request};
use std::collections::{BTreeMap, BTreeSet};
use types::{Str, Tenancy, entry::Split, names::fold};

/// Largest estimated size of a chain with all splitters expanded under each route, in bytes. Applies to new writes only.
pub const CHAIN_BYTES_MAX: usize = 8 << 20;
/// Estimated size of a destination or a header modification, without its text.
const ITEM_BYTES: usize = 64;

/// The size of a discovery chain with nested splitters expanded, before duplicate splits are merged.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Size {
    /// The number of splits in the largest splitter.
    pub shares: usize,
    /// Estimated size of all destinations and their header modifications.
    pub bytes: usize,
    /// Deepest nesting of splitters.
    depth: usize,
}

/// Validates discovery chains. It caches results, so the config entries must not change between calls.
#[derive(Default)]
pub struct Validator {
    splitters: BTreeMap<(Tenancy, Str), Size>,
    resolvers: BTreeSet<TargetRef>,
}

impl Validator {
    /// Validates the discovery chain of `service`. Succeeds exactly when [`compile`] would.
    ///
    /// # Errors
    /// The error of [`compile`].
    pub fn check(&mut self, view: &View<'_>, service: &str) -> Result<(), InvalidChain> {
        if self.size(view, service).is_some_and(|size| size.shares <= SHARES_MAX && size.depth <= STEPS_MAX) {
            return Ok(());
        }
        let request = Request { service, datacenter: "", trust_domain: "", overrides: &Default::default() };
        compile(view, &request).map(drop)
    }

    /// Measures the chain of a service; `None` if it is invalid.
    pub fn size(&mut self, view: &View<'_>, service: &str) -> Option<Size> {
        let request = Request { service, datacenter: "", trust_domain: "", overrides: &Default::default() };
        let (compiler, here) = (Compiler::new(view, &request), view.tenancy());
        let mut total = self.splitter(&compiler, here, service, 0)?;
        let Some(router) = view.router(service) else { return Some(total) };
        compiler.require_http().ok()?;
        for route in &router.routes {
            let mut shares = 0usize;
            for (target_ref, split) in compiler.destinations(route) {
                let size = match target_ref.subset.is_empty() {
                    true => self.splitter(&compiler, &target_ref.owner, &target_ref.service, 0)?,
                    false => self.resolver(&compiler, target_ref)?,
                };
                let headers = split.map_or(0, header_bytes).saturating_mul(size.shares);
                shares = shares.saturating_add(size.shares);
                total.depth = total.depth.max(size.depth);
                total.bytes = total.bytes.saturating_add(size.bytes).saturating_add(headers);
            }
            total.shares = total.shares.max(shares);
            for target_ref in compiler.mirrors(route) {
                total.bytes = total.bytes.saturating_add(self.resolver(&compiler, target_ref)?.bytes);
            }
        }
        Some(total)
    }

    fn splitter(
        &mut self,
        compiler: &Compiler<'_, '_>,
        owner: &Tenancy,
        service: &str,
        depth: usize,
    ) -> Option<Size> {
        let Some(splitter) = compiler.view.of(owner).splitter(service) else {
            return self.resolver(compiler, compiler.target_ref(owner, service, ""));
        };
        // Check the protocol before consulting the cache, because cached sizes are shared by all chains whatever their protocol.
        compiler.join_splitter(owner, service).ok()?;
        let key = (owner.clone(), fold(service));
        if let Some(size) = self.splitters.get(&key) {
            return Some(*size);
        }
        // The depth limit also terminates cycles.
        if depth >= STEPS_MAX {
            return None;
        }
        let mut total = Size { depth: 1, ..Size::default() };
        for split in &splitter.splits {
            let size = match compiler.share(owner, service, split) {
                (target_ref, true) => {
                    self.splitter(compiler, &target_ref.owner, &target_ref.service, depth + 1)?
                }
                (target_ref, false) => self.resolver(compiler, target_ref)?,
            };
            let headers = header_bytes(split).saturating_mul(size.shares);
            total.shares = total.shares.saturating_add(size.shares);
            total.depth = total.depth.max(size.depth + 1);
            total.bytes = total.bytes.saturating_add(size.bytes).saturating_add(headers);
        }
        self.splitters.insert(key, total);
        Some(total)
    }

    fn resolver(&mut self, compiler: &Compiler<'_, '_>, target_ref: TargetRef) -> Option<Size> {
        let bytes = ITEM_BYTES + target_ref.service.len();
        let ((target_ref, resolver), members) = compiler.locate(target_ref).ok()?;
        if let Some(failover) = target_ref.failover(resolver).filter(|_| members.is_none())
            && !self.resolvers.contains(&target_ref)
        {
            compiler.fallbacks(&target_ref, Some(failover)).ok()?;
            self.resolvers.insert(target_ref);
        }
        Some(Size { shares: 1, bytes, depth: 0 })
    }
}

fn header_bytes(split: &Split) -> usize {
    let modifiers = split.request_headers.iter().chain(&split.response_headers);
    let texts = modifiers.flat_map(|m| {
        let written = m.add.iter().chain(&m.set).map(|(name, value)| name.len() + value.len());
        written.chain(m.remove.iter().map(Str::len))
    });
    texts.map(|len| ITEM_BYTES + len).sum()
}
