use mesos_v1::master::{Call, Response, call, response};
use mesos_v1::v1::AgentId;
use mesos_v1::{Access, OperatorClient};
use prost::Message;

use crate::stand_in::{StandIn, within};

fn client(masters: &str) -> OperatorClient {
    OperatorClient::new(masters.parse().unwrap(), &Access::default()).unwrap()
}

#[tokio::test]
async fn the_leader_is_found_past_a_recovering_master_and_a_redirect() {
    let mut masters = Vec::new();
    for _ in 0..3 {
        masters.push(StandIn::start().await);
    }
    let leader = masters[2].address;
    let client = client(&format!("{},{}", masters[0].address, masters[1].address));
    let asked = tokio::spawn(async move { client.get_agents().await });
    masters[0]
        .request()
        .await
        .answer(503, "", b"No leader elected")
        .await;
    masters[1].request().await.redirect(leader).await;
    let request = masters[2].request().await;
    assert_eq!(request.path, "/api/v1");
    assert_eq!(request.decode::<Call>().r#type(), call::Type::GetAgents);
    let agents = response::GetAgents::default();
    let answer = Response {
        get_agents: Some(agents.clone()),
        ..Response::default()
    };
    request.answer(200, "", &answer.encode_to_vec()).await;
    assert_eq!(within("the answer", asked).await.unwrap(), Ok(agents));
}

/// Shows what comes of GET_AGENTS when the master answers like this.
async fn check(status: u16, headers: &str, body: &[u8], expected: &str) {
    let mut master = StandIn::start().await;
    let address = master.address;
    let client = client(&address.to_string());
    let asked = tokio::spawn(async move { client.get_agents().await });
    master.request().await.answer(status, headers, body).await;
    let error = within("the answer", asked)
        .await
        .unwrap()
        .unwrap_err()
        .to_string();
    assert_eq!(error.replace(&address.to_string(), "MASTER"), expected);
}

#[tokio::test]
async fn answers_that_bring_nothing_say_why() {
    check(
        401,
        "",
        b"Incorrect credentials",
        "MASTER refused GET_AGENTS with status 401: Incorrect credentials",
    )
    .await;
    check(
        503,
        "",
        b"",
        "no answer to GET_AGENTS: MASTER: (no explanation)",
    )
    .await;
    check(
        307,
        "Location: /elsewhere\r\n",
        b"",
        "no answer to GET_AGENTS: MASTER: the redirect to \"/elsewhere\" cannot be \
         followed: it names no host",
    )
    .await;
    check(
        200,
        "",
        b"",
        "MASTER gave an answer to GET_AGENTS that cannot be read: it does not hold what \
         was asked for",
    )
    .await;
}

#[tokio::test]
async fn acts_need_no_body_in_the_answer() {
    let mut master = StandIn::start().await;
    let client = client(&master.address.to_string());
    let asked = tokio::spawn(async move {
        let agent_id = AgentId {
            value: "S1".to_owned(),
        };
        client.mark_agent_gone(agent_id).await
    });
    let request = master.request().await;
    let gone = request.decode::<Call>().mark_agent_gone.unwrap();
    assert_eq!(gone.agent_id.value, "S1");
    request.answer(200, "", b"").await;
    within("the answer", asked).await.unwrap().unwrap();
}

#[tokio::test]
async fn each_credential_is_tried_until_one_is_accepted() {
    let mut master = StandIn::start().await;
    let credential = mesos_v1::Credential::bearer("retired");
    let access = Access {
        credential: Some(credential.clone()),
        ..Access::default()
    };
    let client =
        OperatorClient::new(master.address.to_string().parse().unwrap(), &access)
            .unwrap();
    credential.replace_with(&["old", "new", "unused"].map(mesos_v1::Credential::bearer));
    let asked = tokio::spawn(async move { client.agents_page().await });
    for (expected, status) in [("Bearer old", 401), ("Bearer new", 200)] {
        let request = master.request().await;
        assert_eq!(request.header("authorization"), expected);
        request.answer(status, "", b"page").await;
    }
    assert_eq!(within("the answer", asked).await.unwrap().unwrap(), "page");
}
