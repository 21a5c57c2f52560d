//! The list of all requests, for the OpenAPI document and for code that knows only a method and a path.

use std::sync::LazyLock;

use super::parameters::{self, Parameter};
use super::route::{Method, Route};
use super::{
    ApiRequest, agents, artifacts, backups, configurations, debug, keys, operations,
    plans, pods, restores, service, state, tls, web_ui,
};

/// The metadata of one API request, derived from its type.
#[derive(Debug)]
pub struct RequestInfo {
    pub route: Route,
    /// The request's doc comment, with each paragraph on one line.
    pub description: String,
    /// The request's path and query parameters.
    pub parameters: Vec<Parameter>,
}

impl RequestInfo {
    fn of<R: ApiRequest>() -> Self {
        RequestInfo {
            route: R::ROUTE,
            description: parameters::description::<R>(),
            parameters: parameters::parameters_of::<R>(),
        }
    }
}

/// Every request of the API and the web UI.
#[must_use]
pub fn all() -> &'static [RequestInfo] {
    static ALL: LazyLock<Vec<RequestInfo>> = LazyLock::new(describe_all_requests);
    &ALL
}

/// The route with this method and this path template.
#[must_use]
pub fn find(method: Method, path: &str) -> Option<&'static Route> {
    let mut routes = all().iter().map(|request| &request.route);
    routes.find(|route| route.method == method && route.path == path)
}

fn describe_all_requests() -> Vec<RequestInfo> {
    vec![
        RequestInfo::of::<service::GetStatus>(),
        RequestInfo::of::<service::GetDoctorReport>(),
        RequestInfo::of::<service::GetHealth>(),
        RequestInfo::of::<service::GetQuorum>(),
        RequestInfo::of::<service::GetLiveness>(),
        RequestInfo::of::<service::GetDcosStatus>(),
        RequestInfo::of::<service::ListEndpoints>(),
        RequestInfo::of::<service::GetEndpoint>(),
        RequestInfo::of::<service::ListEvents>(),
        RequestInfo::of::<service::GetDiagnostic>(),
        RequestInfo::of::<service::StopCluster>(),
        RequestInfo::of::<service::StartCluster>(),
        RequestInfo::of::<service::Uninstall>(),
        RequestInfo::of::<service::GetMetrics>(),
        RequestInfo::of::<service::GetPrometheusMetrics>(),
        RequestInfo::of::<service::ListScrapeTargets>(),
        RequestInfo::of::<service::GetOpenApi>(),
        RequestInfo::of::<plans::ListPlans>(),
        RequestInfo::of::<plans::GetPlan>(),
        RequestInfo::of::<plans::ControlPlan>(),
        RequestInfo::of::<plans::GetDeployPlan>(),
        RequestInfo::of::<plans::ControlDeployPlan>(),
        RequestInfo::of::<pods::ListPods>(),
        RequestInfo::of::<pods::ListPodStatuses>(),
        RequestInfo::of::<pods::GetPodStatus>(),
        RequestInfo::of::<pods::GetPodInfo>(),
        RequestInfo::of::<pods::RestartPod>(),
        RequestInfo::of::<pods::ReplacePod>(),
        RequestInfo::of::<pods::CancelReplacement>(),
        RequestInfo::of::<pods::ResetPod>(),
        RequestInfo::of::<pods::PausePod>(),
        RequestInfo::of::<pods::ResumePod>(),
        RequestInfo::of::<pods::GetPodLog>(),
        RequestInfo::of::<pods::GetPodMetrics>(),
        RequestInfo::of::<agents::ListAgents>(),
        RequestInfo::of::<agents::MarkAgentGone>(),
        RequestInfo::of::<agents::DrainAgent>(),
        RequestInfo::of::<agents::MayDeleteAgent>(),
        RequestInfo::of::<agents::ListVolumes>(),
        RequestInfo::of::<operations::ListOperations>(),
        RequestInfo::of::<operations::GetOperation>(),
        RequestInfo::of::<operations::ListUpdates>(),
        RequestInfo::of::<operations::AwaitTarget>(),
        RequestInfo::of::<operations::AnnounceTarget>(),
        RequestInfo::of::<agents::SaveRetainedVolumes>(),
        RequestInfo::of::<agents::ListRetainedVolumes>(),
        RequestInfo::of::<tls::GetTlsStatus>(),
        RequestInfo::of::<tls::GetCaCertificates>(),
        RequestInfo::of::<tls::IssueCertificate>(),
        RequestInfo::of::<tls::ExportCas>(),
        RequestInfo::of::<backups::CreateBackup>(),
        RequestInfo::of::<backups::ListBackups>(),
        RequestInfo::of::<backups::GetBackup>(),
        RequestInfo::of::<backups::DownloadBackup>(),
        RequestInfo::of::<backups::ImportBackup>(),
        RequestInfo::of::<backups::VerifyBackup>(),
        RequestInfo::of::<backups::AcceptBackup>(),
        RequestInfo::of::<backups::PinBackup>(),
        RequestInfo::of::<backups::UnpinBackup>(),
        RequestInfo::of::<backups::DeleteBackup>(),
        RequestInfo::of::<backups::TakeSnapshot>(),
        RequestInfo::of::<keys::ListBackupKeys>(),
        RequestInfo::of::<keys::GetBackupKey>(),
        RequestInfo::of::<keys::DiffBackup>(),
        RequestInfo::of::<keys::GetKeyHistory>(),
        RequestInfo::of::<keys::GetUsage>(),
        RequestInfo::of::<restores::CheckRestore>(),
        RequestInfo::of::<restores::DiscardKeptData>(),
        RequestInfo::of::<restores::RestoreKeys>(),
        RequestInfo::of::<restores::GetPartialRestore>(),
        RequestInfo::of::<restores::StopPartialRestore>(),
        RequestInfo::of::<restores::BeginMigration>(),
        RequestInfo::of::<restores::DismissMigration>(),
        RequestInfo::of::<restores::SendMigrationHeartbeat>(),
        RequestInfo::of::<restores::EndMigrationHeartbeat>(),
        RequestInfo::of::<restores::CreateV2Keys>(),
        RequestInfo::of::<configurations::ListConfigurations>(),
        RequestInfo::of::<configurations::GetConfiguration>(),
        RequestInfo::of::<configurations::GetTarget>(),
        RequestInfo::of::<configurations::GetTargetId>(),
        RequestInfo::of::<configurations::DiffConfigurations>(),
        RequestInfo::of::<configurations::GetOptions>(),
        RequestInfo::of::<configurations::ChangeOptions>(),
        RequestInfo::of::<state::RestoreState>(),
        RequestInfo::of::<state::IgnoreStateCopy>(),
        RequestInfo::of::<state::ConfirmCredentialsKept>(),
        RequestInfo::of::<state::GetFrameworkId>(),
        RequestInfo::of::<state::ListProperties>(),
        RequestInfo::of::<state::GetProperty>(),
        RequestInfo::of::<state::RefreshCache>(),
        RequestInfo::of::<debug::GetOffers>(),
        RequestInfo::of::<debug::GetOffersV1>(),
        RequestInfo::of::<debug::GetDebugPlans>(),
        RequestInfo::of::<debug::GetTaskStatuses>(),
        RequestInfo::of::<debug::ListReservations>(),
        RequestInfo::of::<debug::ListUnusedReservations>(),
        RequestInfo::of::<debug::FreeReservation>(),
        RequestInfo::of::<artifacts::FetchArtifact>(),
        RequestInfo::of::<artifacts::UploadArtifact>(),
        RequestInfo::of::<web_ui::OpenWebUi>(),
        RequestInfo::of::<web_ui::OverviewPage>(),
        RequestInfo::of::<web_ui::PageNews>(),
        RequestInfo::of::<web_ui::PodPage>(),
        RequestInfo::of::<web_ui::EventsPage>(),
        RequestInfo::of::<web_ui::BackupsPage>(),
        RequestInfo::of::<web_ui::DownloadInBrowser>(),
        RequestInfo::of::<web_ui::UsagePage>(),
        RequestInfo::of::<web_ui::OptionsPage>(),
        RequestInfo::of::<web_ui::SubmitOptions>(),
        RequestInfo::of::<web_ui::PreviewAction>(),
        RequestInfo::of::<web_ui::SubmitAction>(),
        RequestInfo::of::<web_ui::GetPageFile>(),
        RequestInfo::of::<web_ui::SignIn>(),
        RequestInfo::of::<web_ui::SignOut>(),
    ]
}
