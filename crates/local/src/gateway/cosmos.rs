//! Cosmos: finds, describes, installs, updates and uninstalls packages.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Query, Request, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use etcd_config::load::{LoadError, LoadErrors, Origin};
use etcd_config::{GivenOptions, Options};
use etcd_universe::Package;
use etcd_universe::release::{FORMATS, urls};
use etcd_universe::render::{self, RenderError};
use serde_json::{Value, json};

use super::problem::Problem;
use super::services::{Repository, Service, app_id};
use super::{Gateway, marathon, proxy, versions};

const REPOSITORY_WITHIN: Duration = Duration::from_secs(10);

type Answer = Result<Value, Problem>;

/// What the client sent, and how it wants the answer.
struct Call<'c> {
    gateway: &'c Gateway,
    body: Value,
    /// The version of the answer's form.
    version: u8,
    /// The gateway's address, as the client knows it.
    host: String,
}

impl Call<'_> {
    fn text(&self, key: &str) -> Option<&str> {
        self.body.get(key)?.as_str()
    }

    fn needed(&self, key: &str) -> Result<&str, Problem> {
        let missing = || Problem::new("JsonDecodingError", format!("{key} is missing"));
        self.text(key).ok_or_else(missing)
    }

    fn is_strict(&self) -> bool {
        self.gateway.services.strict.is_some()
    }

    fn options(&self) -> Result<Value, Problem> {
        match self.body.get("options") {
            None | Some(Value::Null) => Ok(json!({})),
            Some(options @ Value::Object(_)) => Ok(options.clone()),
            Some(_) => Err(Problem::new(
                "JsonDecodingError",
                "options must be a JSON object",
            )),
        }
    }
}

/// `POST /package/...` and `POST /cosmos/service/...`
pub(super) async fn answer(
    State(gateway): State<Gateway>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let path = uri.path().trim_start_matches("/cosmos");
    let path = path.trim_start_matches('/');
    let (of, name) = path.split_once('/').unwrap_or_default();
    let name = name.replace('/', ".");
    let call = match read(&gateway, of, &name, &headers, &body) {
        Ok(call) => call,
        Err(problem) => return problem.into_response(),
    };
    let _turn = gateway.turn.lock().await;
    let answer = match (of, name.as_str()) {
        ("package", "search") => search(&call).await,
        ("package", "describe") => describe(&call).await,
        ("package", "render") => render_app(&call).await,
        ("package", "install") => install(&call).await,
        ("package", "list") => Ok(list(&call)),
        ("package", "list-versions") => list_versions(&call).await,
        ("package", "uninstall") => uninstall(&call),
        ("package", "repository.list") => Ok(repositories(&call)),
        ("package", "repository.add") => add_repository(&call).await,
        ("package", "repository.delete") => delete_repository(&call),
        ("service", "describe") => describe_service(&call).await,
        ("service", "update") => update(&call).await,
        _ => return StatusCode::NOT_FOUND.into_response(),
    };
    match answer {
        Ok(answer) => {
            let media_type = media_type(of, &name, "response", call.version);
            ([(header::CONTENT_TYPE, media_type)], answer.to_string()).into_response()
        }
        Err(problem) => problem.into_response(),
    }
}

/// The exact names that clients send, and compare with what comes.
fn media_type(of: &str, name: &str, kind: &str, version: u8) -> String {
    format!(
        "application/vnd.dcos.{of}.{name}-{kind}+json;charset=utf-8;version=v{version}"
    )
}

fn read<'c>(
    gateway: &'c Gateway,
    of: &str,
    name: &str,
    headers: &HeaderMap,
    body: &Bytes,
) -> Result<Call<'c>, Problem> {
    let header = |name: header::HeaderName| {
        let values = headers.get_all(name).iter();
        let values: Vec<&str> = values.filter_map(|value| value.to_str().ok()).collect();
        values.join(",").replace(' ', "")
    };
    let wanted = media_type(of, name, "request", 1);
    if !header(header::CONTENT_TYPE).contains(&wanted) {
        let message = format!("the header Content-Type must be {wanted}");
        return Err(Problem::new("not_valid", message));
    }
    let accepted = header(header::ACCEPT);
    let versions: &[u8] = match (of, name) {
        // The Python client asks for version 2 after each error.
        ("package", "describe") => &[3, 2],
        ("package", "install") => &[2, 1],
        _ => &[1],
    };
    let mut versions = versions.iter();
    let version = versions
        .find(|version| accepted.contains(&media_type(of, name, "response", **version)));
    let Some(version) = version else {
        let message = format!("the header Accept names no answer of {name}");
        return Err(Problem::new("not_valid", message));
    };
    let body = serde_json::from_slice(body).map_err(|error| {
        let message = format!("Unable to parse the string as a JSON value: {error}");
        Problem::new("JsonParsingError", message)
    })?;
    Ok(Call {
        gateway,
        body,
        version: *version,
        host: header(header::HOST),
    })
}

/// `GET /capabilities`
pub(super) async fn capabilities() -> Response {
    const CONTENT_TYPE: &str =
        "application/vnd.dcos.capabilities+json;charset=utf-8;version=v1";
    let names = ["PACKAGE_MANAGEMENT", "LOGGING", "LOGGING_V2"];
    let all: Vec<Value> = names.iter().map(|name| json!({"name": name})).collect();
    let body = json!({"capabilities": all}).to_string();
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], body).into_response()
}

/// `GET /package/resource`: a file that a package names.
pub(super) async fn resource(
    State(gateway): State<Gateway>,
    Query(query): Query<BTreeMap<String, String>>,
    request: Request,
) -> Response {
    let url = query.get("url").cloned().unwrap_or_default();
    let packages = match packages(&gateway).await {
        Ok(packages) => packages,
        Err(problem) => return problem.into_response(),
    };
    let mut packages = packages.iter();
    if !packages.any(|(package, _)| urls(package.resource()).contains(&url.as_str())) {
        let why = "No package has this URL.\n";
        return (StatusCode::FORBIDDEN, why).into_response();
    }
    let name = url.rsplit('/').next().unwrap_or_default().to_owned();
    let mut response = proxy::forward(&gateway.client, request, &url, None).await;
    if let Ok(value) = format!("attachment; filename={name}").parse() {
        response
            .headers_mut()
            .insert(header::CONTENT_DISPOSITION, value);
    }
    response
}

/// All packages of all repositories in their order, with the address of the repository.
async fn packages(gateway: &Gateway) -> Result<Vec<(Package, String)>, Problem> {
    let mut packages = Vec::new();
    for repository in gateway.services.repositories() {
        let found = packages_of(gateway, &repository).await?;
        packages.extend(found.into_iter().map(|it| (it, repository.uri.clone())));
    }
    Ok(packages)
}

async fn packages_of(
    gateway: &Gateway,
    repository: &Repository,
) -> Result<Vec<Package>, Problem> {
    let Repository { name, uri } = repository;
    let fail = |why: String| {
        let message =
            format!("Could not access data at URI for repository [{name}]: {uri}: {why}");
        Problem::new("RepositoryUriConnection", message)
    };
    let accepted = FORMATS.map(|format| format.content_type()).join(",");
    let request = gateway.client.get(uri).header(header::ACCEPT, accepted);
    let response = request.timeout(REPOSITORY_WITHIN).send().await;
    let response = response.and_then(reqwest::Response::error_for_status);
    let response = response.map_err(|error| fail(error.without_url().to_string()))?;
    let text = response.bytes().await;
    let text = text.map_err(|error| fail(error.without_url().to_string()))?;
    let found: Value =
        serde_json::from_slice(&text).map_err(|error| fail(error.to_string()))?;
    let packages = found.get("packages").and_then(Value::as_array);
    let packages = packages.ok_or_else(|| fail("it has no packages".to_owned()))?;
    Ok(packages.iter().cloned().map(Package).collect())
}

/// The first repository with the name counts. Ours have their newest release first.
async fn find(call: &Call<'_>, name: &str) -> Result<(Package, String), Problem> {
    let version = call.text("packageVersion");
    let mut of_name = packages(call.gateway).await?;
    of_name.retain(|(package, _)| package.name() == name);
    if of_name.is_empty() {
        let problem =
            Problem::new("PackageNotFound", format!("Package [{name}] not found"));
        return Err(problem.with(json!({"packageName": name})));
    }
    let mut of_name = of_name.into_iter();
    let found = of_name
        .find(|(package, _)| version.is_none_or(|version| package.version() == version));
    found.ok_or_else(|| {
        let version = version.unwrap_or_default();
        let message = format!("Version [{version}] of package [{name}] not found");
        Problem::new("VersionNotFound", message)
    })
}

/// Cosmos has no state of its own about a service, but reads the package and the options from the labels of its app.
pub(super) async fn service_from_labels(
    gateway: &Gateway,
    app: Value,
) -> Option<Service> {
    let label = |name: &str| app["labels"][name].as_str();
    let options = BASE64.decode(label("DCOS_PACKAGE_OPTIONS")?).ok()?;
    let options = serde_json::from_slice(&options).ok()?;
    let (name, version) = (label("DCOS_PACKAGE_NAME")?, label("DCOS_PACKAGE_VERSION")?);
    let mut packages = packages(gateway).await.ok()?.into_iter();
    let (package, source) = packages
        .find(|(package, _)| package.name() == name && package.version() == version)?;
    Some(Service::new(package, source, options, app))
}

async fn search(call: &Call<'_>) -> Answer {
    let query = call.text("query").unwrap_or_default();
    let packages = packages(call.gateway).await?;
    let mut found: Vec<Value> = Vec::new();
    for (package, _) in &packages {
        let is_listed = found.iter().any(|it| it["name"] == package.name());
        if is_listed || !package.0.to_string().contains(query) {
            continue;
        }
        found.push(json!({
            "name": package.name(), "currentVersion": package.version(),
            "versions": versions::list_versions(&packages, package),
            "description": package.0["description"], "tags": package.0["tags"],
            "framework": package.0["framework"], "selected": false,
        }));
    }
    Ok(json!({"packages": found}))
}

async fn describe(call: &Call<'_>) -> Answer {
    let (mut package, _) = find(call, call.needed("packageName")?).await?;
    if call.version == 2 {
        let kind = "ConversionFromPackageToV2DescribeResponse";
        return Err(Problem::new(kind, "The package is too new for this client"));
    }
    let through_us =
        |url: &str| format!("http://{}/package/resource?url={url}", call.host);
    rewrite(&mut package.0["resource"], &through_us);
    Ok(json!({"package": package.0}))
}

/// Clients download through Cosmos.
fn rewrite(value: &mut Value, through: &dyn Fn(&str) -> String) {
    match value {
        Value::String(text) if text.starts_with("http") => *text = through(text),
        Value::Object(fields) => {
            fields
                .values_mut()
                .for_each(|value| rewrite(value, through));
        }
        _ => {}
    }
}

async fn list_versions(call: &Call<'_>) -> Answer {
    let (package, _) = find(call, call.needed("packageName")?).await?;
    let packages = packages(call.gateway).await?;
    Ok(json!({"results": versions::list_versions(&packages, &package)}))
}

async fn render_app(call: &Call<'_>) -> Answer {
    let (package, source) = find(call, call.needed("packageName")?).await?;
    let app = rendered(
        call,
        &package,
        &call.options()?,
        call.text("appId"),
        &source,
    )?;
    Ok(json!({"marathonJson": app}))
}

/// The app. Cosmos checks the options only against the schema, and `make up` also as the scheduler would.
fn rendered(
    call: &Call<'_>,
    package: &Package,
    options: &Value,
    app_id: Option<&str>,
    source: &str,
) -> Result<Value, Problem> {
    if call.is_strict() {
        return render::app_by_schema(package, options, app_id, source)
            .map_err(|error| refused(error).into_strict());
    }
    let app = render::app(package, options, app_id, source).map_err(refused)?;
    let given = render::resolved(package, options).map_err(refused)?;
    let pointer = |option: &str| format!("/{}", option.replace('.', "/"));
    let given = GivenOptions::parse(given.to_string().as_bytes(), &Origin::Request)
        .map_err(|errors| Problem::of_options(&errors))?;
    let (problems, _) = given.applied_to(&Options::default()).check();
    // The app sets what the scheduler itself needs.
    let problems = problems
        .into_iter()
        .filter(|it| !it.option.starts_with("scheduler."));
    let problems: Vec<LoadError> = problems
        .map(|problem| {
            let named = std::iter::once(problem.option).chain(problem.beside.clone());
            let sent = named.filter(|it| options.pointer(&pointer(it)).is_some());
            let origins = sent.map(|option| (option, Origin::Request)).collect();
            LoadError::Problem { problem, origins }
        })
        .collect();
    match problems.is_empty() {
        true => Ok(app),
        false => Err(Problem::of_options(&LoadErrors(problems))),
    }
}

fn refused(error: RenderError) -> Problem {
    let message = error.to_string();
    match error {
        RenderError::Options(errors) => Problem::of_options(&errors),
        RenderError::SetByTheApp(option) => Problem::mismatch(vec![(option, message)]),
        RenderError::Schema(refused) => {
            let refused = refused.iter();
            let refused = refused.map(|(option, why)| (option.as_str(), why.clone()));
            Problem::mismatch(refused.collect())
        }
        RenderError::Template(_) | RenderError::NotAnObject(_) => {
            Problem::new("MarathonTemplateMustBeJsonObject", message)
        }
    }
}

async fn install(call: &Call<'_>) -> Answer {
    let (package, source) = find(call, call.needed("packageName")?).await?;
    let options = call.options()?;
    let app = rendered(call, &package, &options, call.text("appId"), &source)?;
    let service = Service::new(package, source, options, app);
    let (id, package) = (service.id().to_owned(), service.package());
    if let Err(why) = marathon::validate_id(&id) {
        let details = json!({"errors": [{"path": "/id", "errors": [why]}]});
        return Err(
            Problem::new("MarathonBadResponse", "Object is not valid").with(details)
        );
    }
    let answer = json!({
        "packageName": package.name(), "packageVersion": package.version(), "appId": id,
    });
    if !call.gateway.services.add(service) {
        let problem =
            Problem::new("PackageAlreadyInstalled", "Package is already installed");
        return Err(problem.with_status(StatusCode::CONFLICT));
    }
    Ok(match call.version {
        1 => answer,
        _ => {
            let more = json!({
                "postInstallNotes": package.0["postInstallNotes"],
                "cli": package.resource()["cli"],
            });
            render::merged(answer, &more)
        }
    })
}

/// The services of a request: of one package, or with one id, or all.
fn selected(call: &Call<'_>) -> Vec<Service> {
    let name = call.text("packageName");
    let id = call.text("appId").map(app_id);
    let mut services = call.gateway.services.all();
    services.retain(|service| {
        name.is_none_or(|name| service.package().name() == name)
            && id.as_deref().is_none_or(|id| service.id() == id)
    });
    services
}

fn list(call: &Call<'_>) -> Value {
    let services = selected(call).into_iter().map(|service| {
        let id = service.id().to_owned();
        let Value::Object(mut package) = service.package().0 else {
            return Value::Null;
        };
        let resource = package.remove("resource");
        for key in ["config", "marathon", "releaseVersion"] {
            package.remove(key);
        }
        json!({"appId": id, "packageInformation": {
            "packageDefinition": package, "resourceDefinition": resource,
        }})
    });
    json!({"packages": services.collect::<Vec<Value>>()})
}

/// Tells the scheduler to remove the service. It is deleted once the scheduler is done.
fn uninstall(call: &Call<'_>) -> Answer {
    let name = call.needed("packageName")?;
    let services = selected(call);
    if services.is_empty() {
        return Err(match call.text("appId").map(app_id) {
            Some(id) => Problem::new(
                "UninstallNonExistentAppForPackage",
                format!("Package [{name}] with id [{id}] is not installed"),
            ),
            None => Problem::new(
                "PackageNotInstalled",
                format!("Package [{name}] is not installed"),
            ),
        });
    }
    let is_all = call.body["all"] == true;
    if services.len() > 1 && !is_all {
        let ids: Vec<&str> = services.iter().map(Service::id).collect();
        let message = format!(
            "Multiple apps named [{name}] are installed: [{}]",
            ids.join(", ")
        );
        return Err(Problem::new("AmbiguousAppId", message));
    }
    let mut results = Vec::new();
    for mut service in services {
        let package = service.package();
        results.push(json!({
            "packageName": package.name(), "packageVersion": package.version(),
            "appId": service.id(), "postUninstallNotes": package.0["postUninstallNotes"],
        }));
        service.remove();
        let id = service.id().to_owned();
        if !call.gateway.services.change(service) {
            return Err(being_removed(&id));
        }
    }
    Ok(json!({"results": results}))
}

fn being_removed(id: &str) -> Problem {
    let message = format!("AppId [{id}] is already queued for uninstall");
    Problem::new("SdkUninstallVarNotFound", message)
}

fn installed(call: &Call<'_>) -> Result<Service, Problem> {
    let id = app_id(call.needed("appId")?);
    call.gateway.services.find(&id).ok_or_else(|| {
        let message = format!("Unable to locate service with marathon appId: '{id}'");
        Problem::new("MarathonAppNotFound", message)
    })
}

fn service_of(service: &Service) -> Value {
    let resolved = render::with_defaults(&service.package(), &service.options);
    json!({
        "package": service.package().0,
        "resolvedOptions": resolved, "userProvidedOptions": service.options,
    })
}

async fn describe_service(call: &Call<'_>) -> Answer {
    let service = installed(call)?;
    // A repository that is away does not keep anybody from changing options.
    let packages = packages(call.gateway).await.unwrap_or_default();
    let ways = versions::update_paths(&packages, &service.package());
    Ok(render::merged(service_of(&service), &ways))
}

/// Changes the options, and the package if its version is named. The scheduler is started
/// again if that changes its app.
async fn update(call: &Call<'_>) -> Answer {
    let before = installed(call)?;
    let replaces = call.body["replace"] == true;
    let given = call.options()?;
    let options = match replaces {
        true => given,
        false => render::merged(before.options.clone(), &given),
    };
    let version = call.text("packageVersion");
    if call.is_strict()
        && version.is_some_and(|version| version != before.package().version())
    {
        let message = "Version Upgrades are an Enterprise DC/OS feature only";
        return Err(Problem::new("VersionUpgradeNotSupportedInOpen", message));
    }
    let (package, source) = match version {
        None => (before.package(), before.source.clone()),
        Some(_) => find(call, before.package().name()).await?,
    };
    versions::validate_version_change(&before.package(), &package)?;
    let app = rendered(call, &package, &options, None, &source)?;
    let after = Service::new(package, source, options, app);
    if after.id() != before.id() {
        let message = format!(
            "The new appId {} must be equal to the old appId {}",
            after.id(),
            before.id()
        );
        return Err(Problem::new("AppIdChanged", message));
    }
    let mut answer = service_of(&after);
    answer["marathonDeploymentId"] = json!(after.deployment_id());
    if !call.gateway.services.change(after) {
        return Err(being_removed(before.id()));
    }
    Ok(answer)
}

fn repositories(call: &Call<'_>) -> Value {
    let all = call.gateway.services.repositories().into_iter();
    let all = all.map(|Repository { name, uri }| json!({"name": name, "uri": uri}));
    json!({"repositories": all.collect::<Vec<Value>>()})
}

async fn add_repository(call: &Call<'_>) -> Answer {
    let repository = Repository {
        name: call.needed("name")?.to_owned(),
        uri: call.needed("uri")?.to_owned(),
    };
    let Repository { name, uri } = &repository;
    let parsed: Uri = uri.parse().map_err(|_| {
        let message = format!("URI for repository [{name}] has invalid syntax: {uri}");
        Problem::new("RepositoryUriSyntax", message)
    })?;
    let host = parsed.host().unwrap_or_default();
    let is_here = host == "localhost"
        || host
            .parse()
            .is_ok_and(|address: IpAddr| address.is_loopback());
    if !matches!(parsed.scheme_str(), Some("http" | "https")) || !is_here {
        let message = format!(
            "Repository URI [{uri}] is not supported. On one machine, only http and https \
             to this machine are"
        );
        return Err(Problem::new("UnsupportedRepositoryUri", message));
    }
    let present = call.gateway.services.repositories();
    if present.iter().any(|it| it.name == *name || it.uri == *uri) {
        let message = format!(
            "Repository name [{name}] or URI [{uri}] is already present in the list"
        );
        return Err(Problem::new("RepositoryAlreadyPresent", message));
    }
    let last = present.len();
    let index = call.body["index"]
        .as_u64()
        .and_then(|index| index.try_into().ok());
    let index: usize = index.unwrap_or(last);
    if index > last {
        let message = format!(
            "Index ({index}) is out of range. Index value must be between 0 and {last}"
        );
        return Err(Problem::new("RepositoryAddIndexOutOfBounds", message));
    }
    packages_of(call.gateway, &repository).await?;
    call.gateway
        .services
        .change_repositories(|all| all.insert(index, repository));
    Ok(repositories(call))
}

fn delete_repository(call: &Call<'_>) -> Answer {
    let wanted = call.text("name").or(call.text("uri")).unwrap_or_default();
    let is_meant = |it: &Repository| it.name == wanted || it.uri == wanted;
    if !call.gateway.services.repositories().iter().any(is_meant) {
        let message = format!("Repository name [{wanted}] is not present in the list");
        return Err(Problem::new("RepositoryNotPresent", message));
    }
    call.gateway
        .services
        .change_repositories(|all| all.retain(|it| !is_meant(it)));
    Ok(repositories(call))
}
