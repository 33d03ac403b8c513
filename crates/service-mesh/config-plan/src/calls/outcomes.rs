//! Evaluates one caller's requests against the old and the new rules.

use super::{
    branch::{Branch, effects},
    budget::{Budget, LOOKUP_STEPS, TooLarge},
    intentions::Verdict,
    requests::{self, Paths},
    table::{self, End, Receiver, Rule},
    version::Version,
};
use crate::{
    cluster::ServiceId,
    pause,
    report::{Access, Call, Effect},
};
use mesh::predict::{Fact, Refused, Request, names_service};
use std::collections::{BTreeMap, BTreeSet};
use types::{Str, entry::RouteCaller};

/// A caller's routing rules, either before or after the proposed config change.
#[derive(Clone, Copy)]
pub(super) struct Side<'a> {
    pub(super) version: &'a Version<'a>,
    pub(super) rules: &'a [Rule],
}

pub(super) async fn compare(
    source: &ServiceId,
    destination: &str,
    sides: [Side<'_>; 2],
    budget: &Budget,
) -> Result<Vec<Call>, TooLarge> {
    let (mut paths, mut methods) = (BTreeSet::from([Paths::all()]), BTreeSet::from([""]));
    let scratch = Budget::default();
    // The caller's rules with the callee's other intentions, as while the change spreads.
    let mixed = [0, 1].map(|i| Side { rules: sides[i].rules, version: sides[1 - i].version });
    let mixed = if sides[0].rules == sides[1].rules { &[][..] } else { &mixed };
    for side in sides.iter().chain(mixed) {
        pause().await;
        budget.spend(LOOKUP_STEPS * (1 + table::size(side.rules)))?;
        for (class, named) in side.rules.iter().flat_map(|rule| side.distinctions(source, rule)) {
            budget.spend(LOOKUP_STEPS)?;
            if let Some(class) = class.filter(|class| !paths.contains(class)) {
                scratch.store(size_of::<Paths>() + class.text.len())?;
                paths.insert(class);
            }
            methods.extend(named.iter().map(Str::as_str));
        }
    }
    let methods = Vec::from_iter(methods);
    let mut rows = Vec::new();
    for class in paths {
        let evaluate = |method: &str| {
            let [before, after] = sides.map(|side| side.evaluate(source, &class, method, budget));
            let (before, after) = (before?, after?);
            let both = || before.iter().chain(&after);
            let is_denied = |branch: &Branch<'_>| branch.verdict.access == Access::Denied;
            let mut may_fail = false;
            if !(before.iter().all(is_denied) || after.iter().all(is_denied)) {
                for (side, [own, other]) in mixed.iter().zip([[&before, &after], [&after, &before]]) {
                    let between = side.evaluate(source, &class, method, budget)?;
                    let is_stricter = |(new, old): (&Branch<'_>, &Branch<'_>)| {
                        new != old && new.verdict.access <= Access::Conditional && !is_denied(old)
                    };
                    may_fail |= between != *other && between.iter().zip(own).any(is_stricter);
                }
            }
            if (before == after && !may_fail) || both().all(is_denied) {
                return Ok(None);
            }
            scratch.store(
                both()
                    .map(|branch| size_of::<Branch<'_>>() + branch.name.len() + branch.condition.len())
                    .sum(),
            )?;
            Ok(Some((before, after, may_fail)))
        };
        let mut results = Vec::new();
        for method in &methods {
            pause().await;
            results.push(evaluate(method)?);
        }
        rows.push((class, results));
    }

    let mut calls = Vec::new();
    for (requests, result) in requests::merge(&rows, &methods) {
        let Some((before, after, may_fail_meanwhile)) = result else { continue };
        // Equal outcomes are listed only if the requests are rewritten differently.
        let effects = if before == after { [Effect::Rerouted].into() } else { effects(before, after) };
        let [before, after] = [before, after].map(|branches| branches.iter().map(Branch::outcome).collect());
        let (source, destination, request) =
            (source.to_string(), destination.to_owned(), requests::describe(&requests));
        let change = effects.first().copied().unwrap_or(Effect::Conditions);
        let may_fail_meanwhile = *may_fail_meanwhile;
        calls.push(Call {
            source,
            destination,
            request,
            requests,
            change,
            effects,
            may_fail_meanwhile,
            before,
            after,
        });
    }
    budget.keep(&calls)?;
    Ok(calls)
}

impl<'a> Side<'a> {
    /// Collects the paths and methods that a routing rule or its destinations' L7 permissions match on. The paths are those that the caller
    /// sends, before any rewrite.
    fn distinctions(
        self,
        source: &ServiceId,
        rule: &'a Rule,
    ) -> impl Iterator<Item = (Option<Paths>, &'a [Str])> {
        let own = Paths::of(&rule.http.path_exact, &rule.http.path_prefix);
        let of_rule = (Some(own.clone()), &rule.http.methods[..]);
        let services = rule.ends.iter().filter_map(End::service);
        let permissions =
            services.flat_map(move |service| self.version.intentions.permissions(source, service));
        let matches =
            permissions.flat_map(|one| one.http.iter().chain(one.not.iter().flat_map(|not| &not.http)));
        let of_permissions = matches.flat_map(move |http| {
            let received = Paths::of(&http.path_exact, &http.path_prefix);
            let sent = match rule.prefix_rewrite.as_str() {
                "" => [Some(received), None],
                // The destination may merge the rewrite's last slash with one that follows the prefix.
                new => [own.text.to_string(), format!("{}/", own.text)].map(|old| {
                    received.rewritten(new, &old).filter(|sent| !sent.text.contains("//") || old == own.text)
                }),
            };
            sent.map(|sent| (sent, &http.methods[..]))
        });
        of_permissions.chain([of_rule])
    }

    /// Returns the branches of all rules that may match, stopping at the first unconditional match.
    fn evaluate(
        self,
        source: &ServiceId,
        paths: &Paths,
        method: &str,
        budget: &Budget,
    ) -> Result<Vec<Branch<'a>>, TooLarge> {
        budget.spend(self.rules.len())?;
        let mut branches = Vec::new();
        let mesh = self.version.view(&source.tenancy).mesh();
        let Some(request) = paths.request(method).and_then(|sent| sent.normalized(mesh).ok()) else {
            return Ok(branches);
        };
        for rule in self.rules {
            let Some(conditions) = conditions(rule, source, &request) else { continue };
            let mut shares = BTreeMap::new();
            for end in rule.ends.iter() {
                let permissions = end
                    .service()
                    .map_or(0, |service| self.version.intentions.permissions(source, service).len());
                budget.spend(LOOKUP_STEPS + permissions + conditions.len())?;
                shares.entry((end.failover, end.name.as_str())).or_insert((end, 0)).1 += end.share;
            }
            for ((failover, name), (end, share)) in shares {
                let mut verdict = self
                    .verdict(source, rule, end, &request)
                    .unwrap_or_else(|_refused| Access::Denied.into());
                let extensions =
                    end.service().map(|service| self.version.extensions(service)).unwrap_or_default();
                if verdict.access == Access::Allowed && !(rule.guard.is_empty() && extensions.is_empty()) {
                    verdict = Access::Conditional.into();
                }
                let is_open = matches!(verdict.access, Access::Conditional | Access::Unknown);
                let context = is_open.then_some(([&rule.guard, &rule.edits], &end.splits[..], extensions));
                let condition = if failover == 0 {
                    conditions.clone()
                } else {
                    format!("{conditions} on failover {failover}")
                };
                branches.push(Branch { name, condition, share, verdict, context });
            }
            if conditions.is_empty() {
                break;
            }
        }
        Ok(branches)
    }

    fn verdict(
        self,
        source: &ServiceId,
        rule: &Rule,
        end: &End,
        sent: &Request,
    ) -> Result<Verdict<'a>, Refused> {
        let intentions = &self.version.intentions;
        let forwarded = sent.forwarded(&rule.route, &end.splits)?;
        Ok(match &end.receiver {
            Receiver::Other(access) => (*access).into(),
            Receiver::Service { id, is_http, exported_to } => {
                match intentions.without_export(source, id, exported_to) {
                    Some(access) => access.into(),
                    None => intentions.decide(
                        source,
                        id,
                        *is_http,
                        &forwarded.normalized(self.version.view(&id.tenancy).mesh())?,
                    ),
                }
            }
        })
    }
}

/// Describes the conditions of a rule that a request leaves open, such as ` if header x-canary`. `None` if the rule cannot match.
fn conditions(rule: &Rule, source: &ServiceId, request: &Request) -> Option<String> {
    let (http, mut open) = (&rule.http, Vec::new());
    let unknown = Some(request.matches(&rule.route)).filter(|found| !found.is(false))?.depends_on;
    if unknown.contains(&Fact::Path) && http.path_regex.is_empty() && http.case_insensitive {
        open.push(format!("path {} in any case", Paths::of(&http.path_exact, &http.path_prefix)));
    }
    let is_source = |caller: &&RouteCaller| names_service(caller, &rule.owner, &source.tenancy, &source.name);
    let instances: Vec<_> = rule.callers.iter().filter(is_source).map(describe_instances).collect();
    match instances.is_empty() {
        true if !rule.callers.is_empty() => return None,
        false if !instances.contains(&String::new()) => {
            open.push(format!("the caller has {}", instances.join(" or ")));
        }
        _ => {}
    }

    let test = |tests: &[(&str, &Str)]| {
        tests
            .iter()
            .find(|(_, value)| !value.is_empty())
            .map(|(how, value)| format!(" {how} {value:?}"))
            .unwrap_or_default()
    };
    if unknown.contains(&Fact::Path) && !http.path_regex.is_empty() {
        open.push(format!("path matches {:?}", http.path_regex));
    }
    for h in http.header.iter().filter(|_| !unknown.is_empty()) {
        let test = test(&[
            ("is", &h.exact),
            ("starts with", &h.prefix),
            ("ends with", &h.suffix),
            ("matches", &h.regex),
        ]);
        open.push(format!("{}header {}{test}", if h.invert { "not " } else { "" }, h.name));
    }
    for q in &http.query_param {
        open.push(format!("parameter {}{}", q.name, test(&[("is", &q.exact), ("matches", &q.regex)])));
    }
    Some(if open.is_empty() { String::new() } else { format!(" if {}", open.join(" and ")) })
}

fn describe_instances(caller: &RouteCaller) -> String {
    let subset = (!caller.subset.is_empty()).then(|| format!("subset {}", caller.subset));
    Vec::from_iter(caller.meta.iter().map(|(key, value)| format!("{key}={value}")).chain(subset)).join(", ")
}
