//! `defragment`: starts the plan `maintenance`.

use etcd_api::requests::plan_starts::{Defragment, PlanStart};

use super::{Context, accepted, plans};
use crate::client::request::Request;
use crate::failure::Failure;

pub(super) async fn run(
    request: &Defragment,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let answer = plans::send(
        &context.client()?,
        Defragment::PLAN,
        &Request::start(request),
    )
    .await?;
    accepted::print_sentence(
        context.output,
        &answer,
        "\"maintenance\" plan has been started.",
    )
}
