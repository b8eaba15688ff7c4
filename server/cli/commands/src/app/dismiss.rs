//! `kvorum app dismiss`.

use std::net::IpAddr;

use anyhow::Result;
use clap::{ArgGroup, Args};
use kvorum_admin_api::instances::DismissInstanceRequest;
use kvorum_admin_api::{Empty, endpoints};

use crate::client::EndpointArgs;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("instance").args(["address", "certificate"]).required(true).multiple(true)))]
pub(crate) struct DismissArgs {
    /// Name of the application
    name: String,
    /// IP address of the instance [default: all addresses that present the certificate]
    #[arg(long)]
    address: Option<IpAddr>,
    /// Serial number of its certificate [default: all credentials that fail at the address]
    #[arg(long, value_name = "SERIAL")]
    certificate: Option<String>,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl DismissArgs {
    pub(super) fn run(self) -> Result<String> {
        let request = DismissInstanceRequest {
            name: self.name,
            address: self.address.map(|address| address.to_string()),
            certificate: self.certificate,
            is_dismissed: true,
        };

        let client = self.cluster.client()?;
        let Empty {} = client.call(endpoints::DismissInstance, &request)?;
        Ok(
            "the warning is dismissed; it returns if the instance works and then fails again\n"
                .to_owned(),
        )
    }
}
