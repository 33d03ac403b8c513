//! The controller process: every replica serves the webhooks, and the elected one runs the controllers.

use crate::{audit, component::Context, gateway_api, lease, registration, resources, webhook};
use anyhow::Result;

/// Runs until the webhook or a controller fails.
pub(crate) async fn run(context: &Context) -> Result<()> {
    let enabled: Option<bool> = context.install.section("connectInject.apiGateway.enabled")?;
    let gateways = || async { if enabled == Some(false) { Ok(()) } else { gateway_api::run(context).await } };
    let metrics = audit::Metrics::default();
    let refused = registration::Refused::default();
    let controllers = || async {
        tokio::try_join!(
            registration::run(context, &refused),
            resources::run(context),
            gateways(),
            audit::run(context, &metrics, &refused)
        )
        .map(drop)
    };
    tokio::try_join!(
        webhook::run(context, metrics.clone(), refused.clone()),
        lease::while_leader(context, "connect-injector", controllers)
    )
    .map(drop)
}
