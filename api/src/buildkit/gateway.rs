//! Serves clients that control their build themselves, as `docker buildx build` does: they request the build, inspect
//! the result, and return it.

use tonic::{Request, Response, Status};

use super::{
    control::{FrontendRequest, FrontendResult, run_frontend_request, workers},
    graph,
    proto::gateway::{
        Cap, EvaluateRequest, EvaluateResponse, InputsRequest, InputsResponse, PingRequest, PongResponse, Ref,
        Result as Outcome, ReturnRequest, ReturnResponse, SolveRequest, SolveResponse, llb_bridge_server::LlbBridge,
        result,
    },
    solves::Solve,
};
use crate::ApiState;

/// The header that identifies a call's build.
const BUILD_ID_HEADER: &str = "buildkit-controlapi-buildid";
/// The capabilities that clients may rely on.
const GATEWAY_CAPS: [&str; 9] = [
    "solve.base",
    "return",
    "returnmap",
    "importcaches",
    "proto.refarray",
    "frontend.caps",
    "frontend.inputs",
    "reference.output",
    "gateway.evaluate",
];

/// Capabilities that clients look up among those of graphs (LLB): for the outputs of a build, and for `prune`.
const LLB_CAPS: [&str; 3] = ["exporter.image.attestations", "exporter.multiple", "gc.freespacefilter"];

/// BuildKit's `LLBBridge` service.
pub struct GatewayService {
    pub state: ApiState,
}

impl GatewayService {
    async fn solve_of<T>(&self, request: &Request<T>) -> Result<std::sync::Arc<Solve>, Status> {
        let name = request
            .metadata()
            .get(BUILD_ID_HEADER)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
            .to_owned();
        let solve = self.state.builds.solves.find(&name).await;
        solve.ok_or_else(|| Status::not_found(format!("build {name:?} not found")))
    }
}

#[hoist_toolbox::boxed]
impl LlbBridge for GatewayService {
    async fn ping(&self, request: Request<PingRequest>) -> Result<Response<PongResponse>, Status> {
        self.solve_of(&request).await?;
        let cap = |id: &str| Cap { id: id.to_owned(), enabled: true };
        Ok(Response::new(PongResponse {
            frontend_caps: GATEWAY_CAPS.into_iter().map(cap).collect(),
            llb_caps: LLB_CAPS.into_iter().map(cap).collect(),
            workers: workers(&self.state),
        }))
    }

    async fn solve(&self, request: Request<SolveRequest>) -> Result<Response<SolveResponse>, Status> {
        let solve = self.solve_of(&request).await?;
        let request = request.into_inner();
        if request.definition.is_some_and(|graph| !graph.def.is_empty()) {
            return Err(Status::unimplemented("client-provided LLB graphs are not supported, only Dockerfiles"));
        }
        if solve.outcome().is_some() {
            return Err(Status::unimplemented("only one build per request is supported"));
        }
        let question = FrontendRequest {
            frontend: request.frontend,
            attributes: request.frontend_opt,
            inputs: request.frontend_inputs,
            caches: request.cache_imports,
        };
        let result = match run_frontend_request(&self.state, &solve, question).await? {
            FrontendResult::Built { image, .. } => {
                let def = image.as_deref().map(graph::from_image);
                let made = Ref { id: solve.request.r#ref.clone(), def };
                Outcome { result: Some(result::Result::Ref(made)), ..Outcome::default() }
            }
            FrontendResult::Described(description) => Outcome {
                result: None,
                metadata: [
                    ("result.json", description.json),
                    ("result.txt", description.text),
                    ("result.statuscode", u8::from(description.found).to_string()),
                    ("version", "1.0.0".to_owned()),
                ]
                .map(|(name, text)| (name.to_owned(), text.into_bytes()))
                .into(),
            },
        };
        Ok(Response::new(SolveResponse { result: Some(result) }))
    }

    async fn r#return(&self, request: Request<ReturnRequest>) -> Result<Response<ReturnResponse>, Status> {
        let solve = self.solve_of(&request).await?;
        let failed = request.into_inner().error.filter(|error| error.code != 0 || !error.message.is_empty());
        solve.set_client_result(failed.map_or(Ok(()), |error| Err(error.message)));
        Ok(Response::new(ReturnResponse {}))
    }

    /// Does nothing: a build is complete before its client receives the result.
    async fn evaluate(&self, request: Request<EvaluateRequest>) -> Result<Response<EvaluateResponse>, Status> {
        self.solve_of(&request).await?;
        Ok(Response::new(EvaluateResponse {}))
    }

    async fn inputs(&self, request: Request<InputsRequest>) -> Result<Response<InputsResponse>, Status> {
        self.solve_of(&request).await?;
        Ok(Response::new(InputsResponse {}))
    }
}
