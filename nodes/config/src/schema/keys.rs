//! The table of keys: format 0.1 as releases 2 and 3 of the CNCF registry read it, and Roadstead's own keys (`access`,
//! `mirrors`, `proxies`, `probes`, `limits`, `cluster`, `metadata`, `gateway`, `immutable`, `quotas`,
//! `replication`, `retention`, `ui`, `gc`, `verify`).
//!
//! Keys without a field have their row of the manual here, as a comment. `DESIGN.md` says how to add a setting.

use super::ignored::{boolean, redis_backoff, redis_idle_time, repository_class, s3_log_level};
use super::{KeyRow, Sensitivity, Status, ValueCheck, ValueSyntax};
use crate::scalar;

const OBJECTS: &str = "this storage driver is not supported by this version yet; write filesystem, s3, azure or gcs, and \
     copy what lies under docker/registry/v2 there";

pub(super) const KEYS: &[KeyRow] = &[
    // `version` (`0.1`): version of the format; cannot be set by an environment variable. Required unless the file has
    // `cluster.machines`.
    used("version"),
    // Logging.
    used("loglevel"),
    used("log.{level,formatter,accesslog.disabled,reportcaller}"),
    used("log.fields.*").text(),
    // `log.hooks[].type` (`mail`): the only kind. Required.
    // `log.hooks[].disabled` (boolean): turns the hook off. Default: false.
    used("log.hooks[].{type,disabled,levels[],options.from,options.to[]}"),
    used("log.hooks[].options.smtp.{addr,insecure}"),
    used("log.hooks[].options.smtp.username").text(),
    used("log.hooks[].options.smtp.password").secret(),
    // Storage: one driver, and options beside it.
    kinds("storage", "storage driver or option of storage"),
    used("storage.filesystem.rootdirectory").path(),
    used("storage.filesystem.maxthreads"),
    used("storage.inmemory.**"),
    used("storage.delete.enabled"),
    used("storage.redirect.disable"),
    // `storage.tag.concurrencylimit` (number): no effect. Default: 0.
    ignored("storage.tag.concurrencylimit", |text| {
        scalar::count::<usize>(text).map(drop)
    }),
    used("storage.maintenance.readonly.enabled"),
    used("storage.maintenance.uploadpurging.{enabled,age,interval,dryrun}"),
    used("storage.cache.{blobdescriptor,blobdescriptorsize,layerinfo}"),
    used("storage.cache.disk.dir").path(),
    used("storage.cache.disk.{maxsize,stale,pinned[]}"),
    // `storage.{swift,oss}` (refused): drivers of the CNCF registry 2.
    refused("storage.{swift,oss}", OBJECTS),
    // `storage.s3.v4auth` (boolean): no effect: requests always have version 4 signatures. Default: true.
    used(
        "storage.s3.{region,regionendpoint,forcepathstyle,bucket,encrypt,keyid,secure,skipverify,v4auth}",
    ),
    used("storage.s3.{chunksize,storageclass,objectacl,redirectendpoint}"),
    used("storage.s3.rootdirectory").path(),
    used("storage.s3.useragent").text(),
    used(
        "storage.s3.{multipartcopychunksize,multipartcopymaxconcurrency,multipartcopythresholdsize}",
    ),
    used("storage.s3.{usedualstack,accelerate,usefipsendpoint}"),
    used("storage.s3.{accesskey,secretkey,sessiontoken}").secret(),
    used("storage.s3.{accesskeyfile,secretkeyfile}").file(),
    // `storage.s3.loglevel` (word): [no effect](#unsupported-settings); `debug`, `debugwithsigning`,
    // `debugwithhttpbody`, `debugwithrequestretries`, `debugwithrequesterrors`, `debugwitheventstreambody`. Default:
    // `off`.
    not_yet("storage.s3.loglevel").checked_by(s3_log_level),
    used("storage.gcs.{bucket,chunksize,maxconcurrency}"),
    used("storage.gcs.rootdirectory").path(),
    used("storage.gcs.useragent").text(),
    used("storage.gcs.keyfile").file(),
    used("storage.gcs.credentials.*").secret(),
    used(
        "storage.azure.{accountname,container,realm,serviceurl,max_retries,retry_delay,skipverify}",
    ),
    used("storage.azure.rootdirectory").path(),
    // Releases before 3.1.
    // `storage.azure.{copy_status_poll_max_retry,copy_status_poll_delay}` (texts): [no effect](#unsupported-settings).
    not_yet("storage.azure.{copy_status_poll_max_retry,copy_status_poll_delay}"),
    used("storage.azure.{accountkey,credentials.secret}").secret(),
    used("storage.azure.credentials.{type,clientid,tenantid}"),
    // `storage.azure.connectionstring` (text): [no effect](#unsupported-settings).
    not_yet("storage.azure.connectionstring").secret(),
    not_yet("storage.swift.**").secret(),
    not_yet("storage.oss.**").secret(),
    // Authentication.
    kinds("auth", "access controller"),
    used("auth.none.**"),
    used("auth.silly.{realm,service}").text(),
    used("auth.htpasswd.realm").text(),
    used("auth.htpasswd.path").file(),
    used("auth.token.{service,issuer}").text(),
    used("auth.token.{rootcertbundle,jwks}").file(),
    used("auth.token.{realm,signingalgorithms[],autoredirect,autoredirectpath}"),
    // `middleware.registry[].{name,disabled,options}` (refused unless disabled): middleware that is compiled into the
    // CNCF registry, and may restrict access.
    not_yet("middleware.registry[].{name,disabled,options.**}"),
    // `middleware.repository[].{name,disabled,options}` (refused unless disabled): middleware that is compiled into the
    // CNCF registry, and may restrict access.
    not_yet("middleware.repository[].{name,disabled,options.**}"),
    // `middleware.storage[].name` (`cloudfront`, `redirect`, `rewrite`): the kind of middleware. Required.
    // `middleware.storage[].disabled` (boolean): ignores the entry. Default: false.
    used("middleware.storage[].{name,disabled}"),
    used("middleware.storage[].options.{baseurl,keypairid,duration,ipfilteredby}"),
    used("middleware.storage[].options.privatekey").file(),
    used("middleware.storage[].options.{awsregion,updatefrequency,updatefrenquency,iprangesurl}"),
    used("middleware.storage[].options.{scheme,host,trimpathprefix}"),
    // `policy.repository.classes` (no effect): limits repositories to the classes `image` or `plugin`.
    not_yet("policy.repository.classes[]").checked_by(repository_class),
    // The HTTP server.
    used(
        "http.{addr,net,host,aliases[],prefix,relativeurls,proxyprotocol,draintimeout,http2.disabled}",
    ),
    // `http.h2c.enabled` (boolean): no effect: HTTP/2 without TLS (h2c, by prior knowledge) is served unless
    // `http2.disabled` is set. Default: false.
    ignored("http.h2c.enabled", boolean),
    used("http.headers.*[]").header(),
    used("http.{secret,previoussecret}").secret(),
    used("http.debug.{addr,prometheus.enabled,prometheus.path}"),
    used("http.tls.{certificate,key,clientcas[]}").file(),
    used("http.tls.{clientauth,minimumtls,ciphersuites[]}"),
    used("http.tls.letsencrypt.{email,hosts[],directoryurl}"),
    used("http.tls.letsencrypt.cachefile").file(),
    // Roadstead's own.
    used("http.{keepalive,lameduck,tls.kernel}"),
    used("http.tls.letsencrypt.{challenge,challengeaddr,eab.keyid}"),
    used("http.tls.letsencrypt.directoryca").file(),
    used("http.tls.letsencrypt.{encryptionkey,eab.key}").secret(),
    // Connections to other servers.
    used("notifications.events.includereferences"),
    // `notifications.endpoints[].disabled` (boolean): turns the endpoint off; its undelivered events wait. Default:
    // false.
    used("notifications.endpoints[].{disabled,url,timeout,threshold,backoff,ordered}"),
    used("notifications.endpoints[].name").text(),
    used("notifications.endpoints[].headerfiles.*").file(),
    used("notifications.endpoints[].headers.*[]")
        .secret()
        .header(),
    used("notifications.endpoints[].{ignoredmediatypes[],ignore.mediatypes[],ignore.actions[]}"),
    used("redis.{addr,addrs[],clientname,db,protocol,mastername}"),
    used("redis.{username,sentinelusername}").text(),
    used("redis.{password,sentinelpassword}").secret(),
    used("redis.{maxredirects,dialtimeout,readtimeout,writetimeout}"),
    used("redis.{readonly,routebylatency,routerandomly}"),
    used("redis.{disableidentity,disableindentity,identitysuffix}"),
    used("redis.tls.enabled"),
    used("redis.tls.{certificate,key,rootcas[],clientcas[]}").file(),
    // All requests to Redis share one connection, and none is retried.
    // `redis.{contexttimeoutenabled,poolfifo,unstableresp3}` (booleans): no effect.
    ignored(
        "redis.{contexttimeoutenabled,poolfifo,unstableresp3}",
        boolean,
    ),
    // `redis.{maxretries,poolsize,minidleconns,maxidleconns,maxactiveconns,pool.maxidle,pool.maxactive}` (numbers): no
    // effect.
    ignored("redis.maxretries", |text| {
        scalar::attempts(text, 0).map(drop)
    }),
    // `redis.{minretrybackoff,maxretrybackoff,pooltimeout,connmaxidletime,connmaxlifetime,pool.idletimeout}` (durations):
    // no effect.
    ignored("redis.{minretrybackoff,maxretrybackoff}", redis_backoff),
    ignored("redis.pooltimeout", |text| scalar::duration(text).map(drop)),
    ignored(
        "redis.{connmaxidletime,connmaxlifetime,pool.idletimeout}",
        redis_idle_time,
    ),
    ignored(
        "redis.{poolsize,minidleconns,maxidleconns,maxactiveconns,pool.maxidle,pool.maxactive}",
        |text| scalar::count_or(text, 0_u32).map(drop),
    ),
    used("proxy.{remoteurl,exec.command,exec.lifetime,ttl,cachewritetimeout}"),
    used("proxy.username").text(),
    used("proxy.password").secret(),
    // Roadstead's own.
    used("proxy.{anonymous,freshness,delay,maxsize,bandwidth,pinned[],repositories[],realms[]}"),
    used("proxy.token").secret(),
    used("proxy.{passwordfile,cacert,certificate,key}").file(),
    used("mirrors.*.{remoteurl,ns[],exec.command,exec.lifetime,delay,ttl,cachewritetimeout}"),
    // `mirrors.*.{delay,repositories,ttl,cachewritetimeout,maxsize,pinned,bandwidth}` (as in `proxy`): what is cached.
    used("mirrors.*.{anonymous,freshness,maxsize,bandwidth,pinned[],repositories[],realms[]}"),
    // `mirrors.*.{username,password,passwordfile,exec.command,exec.lifetime,token,realms,cacert,certificate,key}` (as in `proxy`):
    // the login, if there is one.
    used("mirrors.*.username").text(),
    used("mirrors.*.{password,token}").secret(),
    used("mirrors.*.{passwordfile,cacert,certificate,key}").file(),
    used("replication.site").text(),
    used("replication.maxrecords"),
    used("replication.peers.*.{remoteurl,exec.command,exec.lifetime,realms[]}"),
    used("replication.peers.*.{bandwidth,interval,tokens,pull[].deletions}"),
    used("replication.peers.*.{username,account}").text(),
    used("replication.peers.*.{password,token}").secret(),
    used("replication.peers.*.{passwordfile,cacert,certificate,key}").file(),
    used("replication.peers.*.pull[].{repositories[],tags[],prefix}").text(),
    // `reporting.bugsnag.{apikey,releasestage,endpoint}` (no effect): error reports of the CNCF registry 2.
    not_yet("reporting.bugsnag.{releasestage,endpoint}"),
    // `reporting.newrelic.{licensekey,name,verbose}` (no effect): error reports of the CNCF registry 2.
    not_yet("reporting.newrelic.{name,verbose}"),
    not_yet("reporting.{bugsnag.apikey,newrelic.licensekey}").secret(),
    // Health and limits.
    used("health.storagedriver.{enabled,interval,threshold}"),
    used("health.file[].file").path(),
    used("health.file[].{interval,threshold}"),
    used("health.http[].{uri,statuscode,timeout,interval,threshold}"),
    used("health.http[].headers.*[]").secret().header(),
    used("health.tcp[].{addr,timeout,interval,threshold}"),
    used("catalog.{maxentries,challenge}"),
    used("tags.maxtags"),
    used("validation.{enabled,disabled,manifests.layers}"),
    used("validation.manifests.urls.{allow[],deny[]}").text(),
    used("validation.manifests.indexes.{platforms,platformlist[].architecture,platformlist[].os}"),
    // `compatibility.schema1.{enabled,signingkeyfile}` (no effect): docker schema 1 manifests, in the CNCF registry 2.
    not_yet("compatibility.schema1.signingkeyfile").file(),
    not_yet("compatibility.schema1.enabled").checked_by(boolean),
    // Roadstead's own.
    used("ui.oidc.{issuer,discovery,clientauth,userinfo,tokendays}"),
    used("ui.oidc.cacert").file(),
    used("ui.oidc.{name,clientid,scopes[],userclaim,groupsclaim}").text(),
    used("ui.oidc.clientsecret").secret(),
    // `access.blocked[].digest` (digest, also as `name@sha256:…`): an image, an index with its platforms, or a layer
    // with the images that contain it. Required.
    // `access.blocked[].reason` (text): shown to clients, in the log and in the web UI. Default: `no reason given`.
    used("access.blocked[].{digest,reason}").text(),
    used("access.groups.*[]").text(),
    used("access.rules[].{repositories[],users[],groups[],admins[]}").text(),
    used("access.rules[].{anonymous,actions[]}"),
    used("access.identities[].{audience,claims.*,repositories[]}").text(),
    used("access.identities[].{jwks,cacert,tokenfile}").file(),
    used("access.identities[].{issuer,discovery,actions[]}"),
    used("proxies.trusted[]"),
    used("probes.{root,requests,ready}"),
    used("limits.{manifestsize,bodyidle,memory,requests,connections}"),
    used("limits.clients.{rate,burst,transfers,dryrun,exempt.networks[]}"),
    used("limits.clients.exempt.users[]").text(),
    used("cluster.{machines[],self,metadata[],advertise}"),
    used("cluster.{secret,previoussecret}").secret(),
    used("cluster.tls.{certificate,key,ca}").file(),
    used("metadata.dir").path(),
    used("metadata.{id,addr,peers.*,debug.addr}"),
    used("gateway.{addr,redirect.addr,redirect.port,debug.addr,upstreams[],upstreamhttp2,resolve}"),
    used("gateway.{refuseancient,fallback[]}"),
    used("gateway.tls.{certificate,key,clientcas[]}").file(),
    used("gateway.tls.{clientauth,minimumtls,ciphersuites[]}"),
    used("gateway.tls.more[].{certificate,key}").file(),
    // `gateway.tls.letsencrypt.{email,hosts,directoryurl,directoryca,eab.keyid,eab.key}` (as in
    // [`http.tls.letsencrypt`](#httptlsletsencrypt)): account, names and CA.
    used("gateway.tls.letsencrypt.{email,hosts[],directoryurl}"),
    // `gateway.tls.letsencrypt.cachefile` (path): as in `http.tls.letsencrypt`. Required without `cluster.metadata`.
    used("gateway.tls.letsencrypt.cachefile").file(),
    // `gateway.tls.letsencrypt.{challenge,challengeaddr,encryptionkey}` (as in
    // [`http.tls.letsencrypt`](#httptlsletsencrypt)): challenge, and encryption of the keys.
    used("gateway.tls.letsencrypt.{challenge,challengeaddr,eab.keyid}"),
    used("gateway.tls.letsencrypt.directoryca").file(),
    used("gateway.tls.letsencrypt.{encryptionkey,eab.key}").secret(),
    used("gateway.upstreamtls.{ca,certificate,key}").file(),
    used("gateway.upstreamtls.name"),
    used("gateway.proxyprotocol.{accept,send}"),
    used("gateway.health.{expect,interval,timeout,rise,fall,slowstart}"),
    used("gateway.timeouts.{connect,answer,commit,idle,keepalive,patience,lameduck,drain}"),
    used("gateway.retries.{tries,percent,reserve}"),
    used("gateway.limits.{connections,requests,pernode,chunk,memory}"),
    used("immutable[].{repositories[],tags[],except[]}").text(),
    used("immutable[].deletable"),
    used("history.undo"),
    used("retention.{interval,undo,inuse}"),
    used("retention.ignorepulls[]").text(),
    used("retention.rules[].{repositories[],tags[],except[],exceptrepositories[]}").text(),
    used("retention.rules[].keep.{newest,pushedwithin,pulledwithin,always}"),
    used("retention.rules[].{removeuntagged,inuse}"),
    used("quotas[].prefix").text(),
    used("quotas[].limit"),
    used("ui.enabled"),
    used("gc.{interval,grace,window,untagged,requests,bytes}"),
    used("verify.{interval,content,bytes}"),
];

/// Parts of a variable's name that differ from the key: `#` is the index of a list, and a part without a key is
/// skipped.
const FIELD_NAMES: &[(&str, &str, Option<&str>)] = &[
    ("notifications", "eventconfig", Some("events")),
    ("health", "filecheckers", Some("file")),
    ("health", "httpcheckers", Some("http")),
    ("health", "tcpcheckers", Some("tcp")),
    ("log.hooks.#", "mailoptions", Some("options")),
    ("compatibility.schema1", "trustkey", Some("signingkeyfile")),
    // Releases before 3.1 read REGISTRY_REDIS_OPTIONS_ADDRS, later ones REGISTRY_REDIS_ADDRS.
    ("redis", "options", None),
];

/// The key of a variable, by the parts of its name; both in lower case.
pub(crate) fn key_of_variable(fields: &[&str]) -> Vec<String> {
    let mut key: Vec<String> = Vec::with_capacity(fields.len());
    for field in fields {
        let parent: Vec<&str> = key.iter().map(|name| index_as_hash(name)).collect();
        let parent = parent.join(".");
        let renamed = FIELD_NAMES
            .iter()
            .find(|(at, from, _)| *at == parent && from == field);
        match renamed {
            Some((.., Some(name))) => key.push((*name).to_owned()),
            Some((.., None)) => {}
            None => key.push((*field).to_owned()),
        }
    }
    key
}

/// The variable that sets a key.
pub(crate) fn environment_name(key: &[String]) -> String {
    let name = format!("REGISTRY_{}", key.join("_").to_uppercase());
    if key
        .first()
        .is_some_and(|first| first == "mirrors" || first == "replication")
    {
        return name.replace(['.', '-', '/'], "_");
    }
    name
}

fn index_as_hash(name: &str) -> &str {
    let is_index = name.bytes().all(|byte| byte.is_ascii_digit());
    if is_index { "#" } else { name }
}

const fn row(pattern: &'static str, status: Status) -> KeyRow {
    KeyRow {
        pattern,
        status,
        sensitivity: Sensitivity::Plain,
        syntax: ValueSyntax::Word,
        check: None,
    }
}

const fn used(pattern: &'static str) -> KeyRow {
    row(pattern, Status::Used)
}

/// A setting that has no effect and causes no warning, since nothing is lost without it.
const fn ignored(pattern: &'static str, check: ValueCheck) -> KeyRow {
    used(pattern).checked_by(check)
}

const fn not_yet(pattern: &'static str) -> KeyRow {
    row(pattern, Status::NotYet)
}

const fn refused(pattern: &'static str, reason: &'static str) -> KeyRow {
    row(pattern, Status::Refused(reason))
}

const fn kinds(pattern: &'static str, sort: &'static str) -> KeyRow {
    row(pattern, Status::Kinds(sort))
}

impl KeyRow {
    /// No section reads the value, so its type is checked here.
    const fn checked_by(mut self, check: ValueCheck) -> Self {
        self.check = Some(check);
        self
    }

    /// The value is a secret text.
    const fn secret(mut self) -> Self {
        self.sensitivity = Sensitivity::Secret;
        self.text()
    }

    /// The value is free text, such as `#1`, `yes` or `!`.
    const fn text(mut self) -> Self {
        self.syntax = ValueSyntax::Text;
        self
    }

    /// The value is the text of a header.
    const fn header(mut self) -> Self {
        self.syntax = ValueSyntax::Header;
        self
    }

    /// The value is a path, in the file system or in a bucket.
    const fn path(mut self) -> Self {
        self.syntax = ValueSyntax::Path;
        self
    }

    /// The value is the path of a file with secrets.
    const fn file(mut self) -> Self {
        self.sensitivity = Sensitivity::File;
        self.path()
    }
}
