//! `ACLService`: exchanges an external credential for an ACL token, and deletes that token again.

use crate::{
    context::{Context, REQUEST_BYTES_MAX},
    status::{status, unexpected},
};
use proto::{
    LoginRequest, LoginResponse, LogoutRequest, LogoutResponse, Token,
    acl_service_server::{AclService, AclServiceServer},
};
use rpc::{Reader as _, Writer as _};
use std::sync::Arc;
use tonic::{Request, Response, Status};
use types::{
    DatacenterName, Denial, RequestError, SecretToken, Tenancy,
    acl::{AclAnswer, AclCommand, AclQuery},
    command::Command,
    entry::RequestArea,
    login::{self, Login, LoginAnswer},
    query::{Query, QueryOptions, QueryResult},
};

grpc::include_proto!("hashicorp.consul.acl");

pub(crate) fn service(context: Arc<Context>) -> AclServiceServer<impl AclService> {
    AclServiceServer::new(Logins(context)).max_decoding_message_size(REQUEST_BYTES_MAX)
}

struct Logins(Arc<Context>);

impl Logins {
    async fn admit<T: Sync>(&self, request: &Request<T>) -> Result<(), Status> {
        if !self.0.acls_enabled {
            return Err(Status::failed_precondition("ACL support disabled"));
        }
        self.0.admit_write(request, RequestArea::Acl).await
    }

    async fn delete(&self, token: SecretToken, datacenter: Option<&str>) -> Result<(), RequestError> {
        let options = QueryOptions {
            datacenter: datacenter.map(DatacenterName::new),
            token: token.clone(),
            ..QueryOptions::default()
        };
        let found = self.0.rpc.query(Query::Acl(AclQuery::Own), options).await?.result;
        let QueryResult::Acl(AclAnswer::Tokens(found)) = found else {
            return Err(RequestError::Malformed("token expected".into()));
        };
        let accessor = found.first().ok_or_else(acl::not_found)?.accessor.clone();
        let logout = Command::Acl(Box::new(AclCommand::Logout { accessor }));
        self.0.rpc.submit(datacenter, &token, logout).await.map(drop)
    }
}

#[tonic::async_trait]
impl AclService for Logins {
    async fn login(&self, request: Request<LoginRequest>) -> Result<Response<LoginResponse>, Status> {
        self.admit(&request).await?;
        let request = request.into_inner();
        let login = login::LoginRequest::Login(Box::new(Login {
            tenancy: Tenancy::new(&request.partition, &request.namespace),
            method: request.auth_method.as_str().into(),
            bearer: SecretToken::new(request.bearer_token),
            meta: request.meta.into_iter().map(|(key, value)| (key.into(), value.into())).collect(),
        }));
        match self.0.rpc.login(non_empty(&request.datacenter), &SecretToken::default(), login).await {
            Ok(LoginAnswer::Token(token)) => {
                let token = Token {
                    accessor_id: token.accessor.to_string(),
                    secret_id: token.secret.expose().to_owned(),
                };
                Ok(Response::new(LoginResponse { token: Some(token) }))
            }
            Ok(LoginAnswer::Done | LoginAnswer::Url(_)) => Err(unexpected()),
            Err(error) => Err(match (Denial::of(&error), error) {
                (Some(Denial::UnknownToken), _) => {
                    Status::invalid_argument(format!("auth method {:?} not found", request.auth_method))
                }
                (None, RequestError::Refused(reason)) => Status::unauthenticated(reason),
                (_, error) => status(error),
            }),
        }
    }

    async fn logout(&self, request: Request<LogoutRequest>) -> Result<Response<LogoutResponse>, Status> {
        self.admit(&request).await?;
        let LogoutRequest { token, datacenter } = request.into_inner();
        if token.is_empty() {
            return Err(Status::invalid_argument("token is required"));
        }
        // A token that is already gone counts as logged out.
        if let Err(error) = self.delete(SecretToken::new(token), non_empty(&datacenter)).await
            && !matches!(Denial::of(&error), Some(Denial::UnknownToken | Denial::NothingToDelete))
        {
            return Err(status(error));
        }
        Ok(Response::new(LogoutResponse {}))
    }
}

fn non_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}
