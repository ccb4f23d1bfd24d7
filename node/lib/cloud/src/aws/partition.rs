//! Partitions: groups of regions that have their own accounts, ARNs and domain.

/// A partition, as the AWS SDKs' `partitions.json` and IAM endpoint rules describe it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Partition {
    /// The second field of its ARNs.
    pub name: &'static str,
    /// The region that IAM requests are signed for.
    pub home_region: &'static str,
    /// The domain of its endpoints.
    pub domain: &'static str,
    region_prefix: &'static str,
}

impl Partition {
    /// The partition of a region. An unknown region belongs to the commercial one.
    pub fn of_region(region: &str) -> Self {
        Self::find(|partition| region.starts_with(partition.region_prefix))
    }

    /// The partition of an ARN. An unknown name means the commercial one.
    pub fn of_arn(arn: &str) -> Self {
        Self::find(|partition| arn.split(':').nth(1) == Some(partition.name))
    }

    /// The host and the signing region of a service. IAM has one of each in a partition.
    pub(super) fn endpoint<'a>(self, service: &str, region: &'a str) -> (String, &'a str) {
        let Self { name, home_region, domain, .. } = self;
        match (service, name) {
            ("iam", "aws") => (format!("iam.{domain}"), home_region),
            ("iam", "aws-us-gov") => (format!("iam.us-gov.{domain}"), home_region),
            ("iam", _) => (format!("iam.{home_region}.{domain}"), home_region),
            _ => (format!("{service}.{region}.{domain}"), region),
        }
    }

    fn find(matches: impl Fn(&Self) -> bool) -> Self {
        let new = |[name, region_prefix, home_region, domain]: [&'static str; 4]| Self {
            name,
            home_region,
            domain,
            region_prefix,
        };
        OTHERS.into_iter().map(new).find(matches).unwrap_or_else(|| new(COMMERCIAL))
    }
}

const COMMERCIAL: [&str; 4] = ["aws", "", "us-east-1", "amazonaws.com"];
const OTHERS: [[&str; 4]; 7] = [
    ["aws-cn", "cn-", "cn-north-1", "amazonaws.com.cn"],
    ["aws-us-gov", "us-gov-", "us-gov-west-1", "amazonaws.com"],
    ["aws-eusc", "eusc-", "eusc-de-east-1", "amazonaws.eu"],
    ["aws-iso", "us-iso-", "us-iso-east-1", "c2s.ic.gov"],
    ["aws-iso-b", "us-isob-", "us-isob-east-1", "sc2s.sgov.gov"],
    ["aws-iso-e", "eu-isoe-", "eu-isoe-west-1", "cloud.adc-e.uk"],
    ["aws-iso-f", "us-isof-", "us-isof-south-1", "csp.hci.ic.gov"],
];
