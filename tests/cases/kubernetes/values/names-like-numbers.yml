# Names that YAML reads as numbers or booleans unless they have quotes.
fullnameOverride: "no"
tlsSecretName: "2024"
persistence: {subPath: "2024", existingClaim: "1e3"}
secrets: {htpasswdSecretRef: "1", haSharedSecretRef: "true", clusterSecretRef: "2", previousClusterSecretRef: "3"}
serviceAccount: {create: true, name: "007"}
ingress: {enabled: true, className: "1", hosts: [registry.example.com]}
httpRoute: {enabled: true, parentRefs: [{name: public}], hostnames: ["*.example.com", "1e3"]}
podDisruptionBudget: {minAvailable: 1}
networkPolicy: {enabled: true}
metrics: {serviceMonitor: {enabled: true}, prometheusRule: {enabled: true}}
