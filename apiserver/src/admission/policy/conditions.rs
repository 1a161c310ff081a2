//! Compiles and evaluates the CEL `matchConditions` of admission webhooks.

use std::sync::{Arc, OnceLock};

use drydock_machinery::policy_expression::{Decisions, Program};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use k8s_openapi::api::admissionregistration::v1::MatchCondition;

use super::definition::webhook_conditions;
use super::evaluation::{self, ConditionsOutcome as Outcome};
use super::evaluation_pool::EvaluationPool;
use super::{PolicyContext, input};
use crate::admission::attributes::AdmissionAttributes;
use crate::admission::conditions::{CompiledConditions, ConditionCompiler, MatchConditionsVerdict};
use crate::registry::endpoint::Endpoint;

/// Compiles the `matchConditions` of webhooks with the same CEL engine as admission policies.
pub struct PolicyConditions {
    context: Arc<PolicyContext>,
}

impl PolicyConditions {
    /// `context` supplies the authorizer that answers `authorizer` checks in the conditions.
    pub const fn new(context: Arc<PolicyContext>) -> Self {
        Self { context }
    }
}

impl ConditionCompiler for PolicyConditions {
    fn compile(&self, conditions: &[MatchCondition]) -> Box<dyn CompiledConditions> {
        Box::new(WebhookConditions {
            context: Arc::clone(&self.context),
            pool: EvaluationPool::for_one_policy(),
            programs: Arc::new(LazyPrograms {
                source: conditions.to_vec(),
                programs: OnceLock::new(),
            }),
        })
    }
}

/// The conditions of a webhook, compiled when they are first evaluated.
struct WebhookConditions {
    context: Arc<PolicyContext>,
    pool: EvaluationPool,
    programs: Arc<LazyPrograms>,
}

struct LazyPrograms {
    source: Vec<MatchCondition>,
    programs: OnceLock<Result<Vec<Program>, String>>,
}

impl CompiledConditions for WebhookConditions {
    fn evaluate<'a>(
        &'a self,
        attributes: &'a AdmissionAttributes<'_>,
        endpoint: &'a Endpoint,
    ) -> BoxFuture<'a, MatchConditionsVerdict> {
        async move {
            let input = match input::cel_input(attributes, endpoint) {
                Ok(input) => input,
                Err(error) => return MatchConditionsVerdict::Failed(error.to_string()),
            };
            let lazy = Arc::clone(&self.programs);
            let work = move |decisions: &Decisions| {
                let programs = lazy.programs.get_or_init(|| webhook_conditions(&lazy.source));
                match programs {
                    Ok(programs) => evaluation::conditions(programs, &[], &input, decisions),
                    Err(error) => Ok(Outcome::Failed(error.clone())),
                }
            };
            let mut decisions = Arc::default();
            let user = attributes.write().caller.user;
            match evaluation::run(&self.context, &self.pool, user, &mut decisions, work).await {
                Ok(Outcome::Met) => MatchConditionsVerdict::Met,
                Ok(Outcome::NotMet) => MatchConditionsVerdict::NotMet,
                Ok(Outcome::Failed(error)) => MatchConditionsVerdict::Failed(error),
                Err(error) => MatchConditionsVerdict::Failed(error.to_string()),
            }
        }
        .boxed()
    }
}
