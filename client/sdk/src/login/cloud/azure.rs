//! Azure logins, with a managed identity or the credentials in the environment.

use conclave_cloud::azure::{
    Environment, Identity, Source, instance_metadata, managed_identity_token,
};
use conclave_cloud::{Cloud, Error as CloudError};
use serde_json::{Value, json};

use super::gather;
use crate::login::{Method, Pending, Settings};
use crate::{Client, Error};

struct Azure {
    /// The login fields that the settings give.
    fields: Value,
    resource: String,
    client_id: String,
    object_id: Option<String>,
    from_environment: bool,
}

pub(in crate::login) fn configure(settings: &mut Settings) -> Result<Box<dyn Method>, Error> {
    let mut fields = json!({"role": settings.required("role")?});
    for name in
        ["jwt", "subscription_id", "resource_group_name", "vm_name", "vmss_name", "resource_id"]
    {
        fields[name] = json!(settings.text(name)?);
    }
    let scope = settings.text("scope")?.map(|scope| scope.replace("/.default", ""));
    let resource = scope.or(settings.text("resource")?);
    Ok(Box::new(Azure {
        fields,
        resource: resource.unwrap_or_else(|| "https://management.azure.com/".to_owned()),
        client_id: settings.text("client_id")?.unwrap_or_default(),
        object_id: settings.text("object_id")?,
        from_environment: settings.flag("authenticate_from_environment", false)?,
    }))
}

impl Azure {
    async fn body(&self, cloud: Cloud) -> Result<Value, CloudError> {
        let mut body = self.fields.clone();
        if body["jwt"].is_string() {
            return Ok(body);
        }
        let token = if self.from_environment {
            let authority = Environment::named(&cloud, "")?.authority;
            let identity = Identity::new(&authority, "", &self.client_id, Source::Ambient);
            identity.token(&cloud, &self.resource).await?
        } else {
            let by_object = self.object_id.as_deref().map(|id| ("object_id", id));
            let selector = by_object.unwrap_or(("client_id", &self.client_id));
            managed_identity_token(&cloud, &self.resource, selector).await?
        };
        body["jwt"] = token.value.as_str().into();
        let is_vm = !self.from_environment && cloud.variable("IDENTITY_HEADER").is_none();
        if is_vm && body["subscription_id"].is_null() {
            let vm = instance_metadata(&cloud, "instance/compute?api-version=2021-02-01").await?;
            let vm: Value = vm.parse().unwrap_or_default();
            body["subscription_id"] = vm["subscriptionId"].clone();
            body["resource_group_name"] = vm["resourceGroupName"].clone();
            body["vm_name"] = vm["name"].clone();
            body["vmss_name"] = vm["vmScaleSetName"].clone();
        }
        Ok(body)
    }
}

impl Method for Azure {
    fn credentials<'a>(&'a mut self, _: &'a Client) -> Pending<'a> {
        gather(|cloud| self.body(cloud))
    }
}
