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
        let (region, global) = (without_fips(region), region.strip_suffix("-global"));
        Self::find(|one| region.starts_with(one.region_prefix) || global == Some(one.name))
    }

    /// The partition of an ARN. An unknown name means the commercial one.
    pub fn of_arn(arn: &str) -> Self {
        Self::find(|partition| arn.split(':').nth(1) == Some(partition.name))
    }

    /// The host and the signing region of a service. IAM has one of each in a partition.
    pub(super) fn endpoint<'a>(
        self,
        service: &str,
        written: &'a str,
        is_fips: bool,
    ) -> (String, &'a str) {
        let Self { name, home_region, domain, .. } = self;
        let region = if written.ends_with("-global") { home_region } else { without_fips(written) };
        // In GovCloud, the ordinary endpoints of these services are the FIPS endpoints.
        let is_implied = name == "aws-us-gov" && ["ec2", "iam", "sts"].contains(&service);
        let is_fips = (is_fips || without_fips(written) != written) && !is_implied;
        let label = if is_fips { format!("{service}-fips") } else { service.to_owned() };
        match (service, name) {
            ("iam", "aws") => (format!("{label}.{domain}"), home_region),
            ("iam", "aws-us-gov") => (format!("iam.us-gov.{domain}"), home_region),
            ("iam", _) => (format!("{label}.{home_region}.{domain}"), home_region),
            _ => (format!("{label}.{region}.{domain}"), region),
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

/// The SDKs accept `fips-REGION` and `REGION-fips`.
fn without_fips(region: &str) -> &str {
    region.strip_prefix("fips-").or(region.strip_suffix("-fips")).unwrap_or(region)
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
