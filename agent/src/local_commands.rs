//! CLI commands that run without an agent.

use cli::{AwsLogin, Local, Loss, RecoveryPlan, ServerRecord, StateRecord};
use config::RuntimeConfig;
use std::{
    io::{self, BufReader, Read},
    path::Path,
};

/// This binary's implementation of `cli::Local`.
#[derive(Clone, Copy, Default, Debug)]
pub struct Program;

impl Local for Program {
    fn agent(&self, args: Vec<String>) -> i32 {
        crate::run::agent_command(args)
    }

    fn check_auto_config(&self, settings: &config::settings::AutoConfigSettings) -> Result<(), String> {
        auth_methods::AutoConfigAuthorizer::new(&settings.jwt, &settings.claim_assertions)
            .map(drop)
            .map_err(|e| e.to_string())
    }

    fn startup_problems(&self, config: &RuntimeConfig) -> Vec<config::startup::Problem> {
        crate::preflight::everything(config)
    }

    fn host_problems(&self, config: &RuntimeConfig) -> Vec<String> {
        crate::preflight::host::problems(config)
    }

    fn walk_state(&self, state: &mut dyn Read, each: &mut dyn FnMut(&StateRecord<'_>)) -> Result<(), String> {
        let mut state = BufReader::new(state);
        if consul_snapshot::is_consul(&mut state).map_err(|e| e.to_string())? {
            let walked = consul_snapshot::walk(state, |seen| {
                let (key, data) = (seen.key(), || seen.data().to_string());
                each(&StateRecord {
                    kind: &seen.kind(),
                    bytes: seen.bytes,
                    key: key.as_deref(),
                    entry: None,
                    data: &data,
                });
            });
            return walked.map_err(|e| e.to_string());
        }
        let walked = catalog::snapshot::walk(state, |seen| {
            let data = || seen.data().to_string();
            each(&StateRecord {
                kind: seen.kind,
                bytes: seen.bytes,
                key: seen.key,
                entry: seen.entry(),
                data: &data,
            });
        });
        walked.map_err(|e| e.to_string())
    }

    fn state_losses(&self, state: &mut dyn Read) -> Result<Vec<Loss>, String> {
        let mut state = BufReader::new(state);
        if !consul_snapshot::is_consul(&mut state).map_err(|e| e.to_string())? {
            return Ok(Vec::new());
        }
        let mut nowhere = io::sink();
        let converted = consul_snapshot::convert(state, &mut nowhere, |method, rules| {
            auth_methods::Logins::check_stored(method, rules).map_err(|e| e.to_string())
        });
        let losses = converted.map_err(|e| e.to_string())?.losses.into_iter().map(|loss| {
            let summary = loss.to_string();
            Loss {
                kind: loss.kind.into(),
                reason: loss.reason,
                count: loss.count,
                names: loss.names,
                summary,
            }
        });
        Ok(losses.collect())
    }

    fn server_record(&self, data_dir: &Path) -> Result<ServerRecord, String> {
        crate::recovery::server_record(data_dir)
    }

    fn recover(&self, data_dir: &Path, plan: &RecoveryPlan) -> Result<(), String> {
        crate::recovery::recover(data_dir, plan)
    }

    fn aws_bearer_token(&self, login: &AwsLogin) -> Result<String, String> {
        crate::logins::aws_bearer_token(login)
    }
}
