//! The behaviour of real registries, by their source code, documents and bug reports. No real service was asked.
//!
//! `owner/repository#123` is an issue or a pull request at GitHub. What a profile does not list follows the distribution
//! specification and the CNCF registry.

use super::UpstreamAuth;

/// A difference from the plain mock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quirk {
    /// A wrong password gets this status instead of 401.
    RefusesPasswordWith(u16),
    /// The token server answers a wrong password with an anonymous token, unless the scope is empty.
    IgnoresWrongPassword,
    /// The token server answers this status for a repository that is missing, or that the client may not pull.
    RefusesScopeWith(u16),
    /// A missing repository is 401 for users, too.
    HidesMissingRepositories,
    /// A refused request that has an authorization gets the challenge `Basic`.
    ChallengesTokensWithBasic,
    /// A name without a slash is 400.
    NeedsProject,
    /// Manifests have Docker Hub's headers for the pulls that remain.
    CountsPulls,
    /// `HEAD` of a manifest gets this status.
    RefusesManifestHeadWith(u16),
    /// Blobs come from another server, which refuses requests with an authorization.
    RedirectsBlobs,
    /// Downloads of blobs have no `Content-Length`, and ignore ranges.
    SendsBlobsWithoutLength,
    /// The referrers API answers this status, without a challenge.
    RefusesReferrersWith(u16),
    /// The referrers API redirects to a website, which answers 429.
    RedirectsReferrers,
    /// A page has at most so many tags, and its `Link` is an absolute URL.
    LimitsTagPages(usize),
    /// Tags are not sorted, and `last` is an opaque token. A tag as `last`, or an `n` above 1,000, is 405.
    PagesTagsByToken,
    /// One document has all tags, whatever `n` and `last` say, and describes a manifest for each.
    DescribesManifestsInTagList,
}

/// A real registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    DockerHub,
    Ghcr,
    Quay,
    Ecr,
    ArtifactRegistry,
    Harbor,
    Nexus,
}

const DOCKER_HUB: &[Quirk] = &[
    // docker/docs, content/manuals/docker-hub/usage/pulls.md.
    Quirk::CountsPulls,
    // distribution/distribution#4354.
    Quirk::HidesMissingRepositories,
    // The CDN's hosts in docker/docs#25122.
    Quirk::RedirectsBlobs,
];

const GHCR: &[Quirk] = &[
    // Also for public images: akuity/kargo#778, oras-project/oras#1161.
    Quirk::RefusesPasswordWith(403),
    // artifacthub/hub#4785. Signatures are under the tag: dataaxiom/ghcr-cleanup-action#13.
    Quirk::RedirectsReferrers,
];

const QUAY: &[Quirk] = &[
    // quay/quay, endpoints/v2/__init__.py: `oci_tag_paginate`.
    Quirk::LimitsTagPages(100),
    // The same file: `_require_repo_permission`.
    Quirk::HidesMissingRepositories,
    // openshift/openshift-docs#48134.
    Quirk::RedirectsBlobs,
];

const ECR: &[Quirk] = &[
    // An expired password: bazel-contrib/rules_img#715.
    Quirk::RefusesPasswordWith(403),
    // The 405 for `n`: renovatebot/renovate, lib/modules/datasource/docker/ecr.ts. The token: a recorded response in the
    // README "Pulling out Docker images through AWS Route53 CNAME of AWS ECS service" of SebastianUA. The status for a
    // tag as `last` is assumed.
    Quirk::PagesTagsByToken,
];

const ARTIFACT_REGISTRY: &[Quirk] = &[
    // "DENIED ... (or it may not exist)" from /v2/token: influxdata/docs-v2, configure-cluster/directly.md.
    Quirk::RefusesScopeWith(403),
    // google/go-containerregistry, pkg/v1/google/list.go: `Tags`. That it has no pages is assumed.
    Quirk::DescribesManifestsInTagList,
];

/// Files of goharbor/harbor, below `src`.
const HARBOR: &[Quirk] = &[
    // core/service/token/creator.go: `Create`.
    Quirk::IgnoresWrongPassword,
    // server/middleware/v2auth/auth.go: `getChallenge`, and `check` for a project that does not exist.
    Quirk::ChallengesTokensWithBasic,
    Quirk::HidesMissingRepositories,
    // server/middleware/artifactinfo/artifact_info.go: `Middleware`.
    Quirk::NeedsProject,
    // Proxy cache projects of earlier releases: the comment of `serveBlob` in server/middleware/repoproxy/proxy.go.
    Quirk::SendsBlobsWithoutLength,
    // Before release 2.8: goharbor/harbor#18305.
    Quirk::RefusesReferrersWith(401),
];

const NEXUS: &[Quirk] = &[
    // crazy-max/diun#1614, andrey-pohilko/registry-cli#14.
    Quirk::RefusesManifestHeadWith(404),
    // Assumed: the specification's answer of a registry without that API.
    Quirk::RefusesReferrersWith(404),
];

impl Profile {
    pub const ALL: [Self; 7] = [
        Self::DockerHub,
        Self::Ghcr,
        Self::Quay,
        Self::Ecr,
        Self::ArtifactRegistry,
        Self::Harbor,
        Self::Nexus,
    ];

    /// The service in the table of `docs/mirroring.md`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::DockerHub => "Docker Hub",
            Self::Ghcr => "GitHub (GHCR)",
            Self::Quay => "Quay",
            Self::Ecr => "Amazon ECR",
            Self::ArtifactRegistry => "Google Artifact Registry",
            Self::Harbor => "Harbor",
            Self::Nexus => "Nexus",
        }
    }

    /// The reports about ECR and Nexus show passwords in requests to the registry itself.
    pub const fn auth(self) -> UpstreamAuth {
        match self {
            Self::Ecr | Self::Nexus => UpstreamAuth::Basic,
            _ => UpstreamAuth::Bearer,
        }
    }

    pub const fn quirks(self) -> &'static [Quirk] {
        match self {
            Self::DockerHub => DOCKER_HUB,
            Self::Ghcr => GHCR,
            Self::Quay => QUAY,
            Self::Ecr => ECR,
            Self::ArtifactRegistry => ARTIFACT_REGISTRY,
            Self::Harbor => HARBOR,
            Self::Nexus => NEXUS,
        }
    }

    pub fn has_referrers_api(self) -> bool {
        let lacks = |it: &Quirk| {
            matches!(
                it,
                Quirk::RefusesReferrersWith(_) | Quirk::RedirectsReferrers
            )
        };
        !self.quirks().iter().any(lacks)
    }
}
