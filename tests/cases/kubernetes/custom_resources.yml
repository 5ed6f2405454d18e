# The fields of the Gateway API and the Prometheus Operator that the chart uses. The API server refuses all others.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: httproutes.gateway.networking.k8s.io
  annotations: {api-approved.kubernetes.io: "unapproved, for tests"}
spec:
  group: gateway.networking.k8s.io
  names: {kind: HTTPRoute, plural: httproutes}
  scope: Namespaced
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              properties:
                parentRefs:
                  type: array
                  items:
                    type: object
                    required: [name]
                    properties:
                      group: {x-kubernetes-preserve-unknown-fields: true}
                      kind: {x-kubernetes-preserve-unknown-fields: true}
                      name: {x-kubernetes-preserve-unknown-fields: true}
                      namespace: {x-kubernetes-preserve-unknown-fields: true}
                      port: {x-kubernetes-preserve-unknown-fields: true}
                      sectionName: {x-kubernetes-preserve-unknown-fields: true}
                hostnames: {type: array, maxItems: 16, items: {type: string}}
                rules:
                  type: array
                  maxItems: 16
                  items:
                    type: object
                    properties:
                      backendRefs:
                        type: array
                        items:
                          type: object
                          required: [name, port]
                          properties:
                            group: {type: string}
                            kind: {type: string}
                            name: {type: string}
                            port: {type: integer}
                            weight: {type: integer}
                      matches:
                        type: array
                        items:
                          type: object
                          properties:
                            path:
                              type: object
                              properties:
                                type: {type: string, enum: [Exact, PathPrefix, RegularExpression]}
                                value: {type: string}
                      filters:
                        type: array
                        items: {type: object, required: [type], x-kubernetes-preserve-unknown-fields: true}
                      timeouts:
                        type: object
                        properties:
                          request: {type: string, pattern: "^([0-9]{1,5}(h|m|s|ms)){1,4}$"}
                          backendRequest: {type: string, pattern: "^([0-9]{1,5}(h|m|s|ms)){1,4}$"}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: backendtlspolicies.gateway.networking.k8s.io
  annotations: {api-approved.kubernetes.io: "unapproved, for tests"}
spec:
  group: gateway.networking.k8s.io
  names: {kind: BackendTLSPolicy, plural: backendtlspolicies}
  scope: Namespaced
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [targetRefs, validation]
              properties:
                targetRefs:
                  type: array
                  minItems: 1
                  items:
                    type: object
                    required: [group, kind, name]
                    properties: {group: {type: string}, kind: {type: string}, name: {type: string}, sectionName: {type: string}}
                validation:
                  type: object
                  required: [hostname, wellKnownCACertificates]
                  properties:
                    hostname: {type: string, pattern: "^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"}
                    wellKnownCACertificates: {type: string, enum: [System]}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: servicemonitors.monitoring.coreos.com
spec:
  group: monitoring.coreos.com
  names: {kind: ServiceMonitor, plural: servicemonitors}
  scope: Namespaced
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [selector, endpoints]
              properties:
                selector:
                  type: object
                  required: [matchLabels]
                  properties: {matchLabels: {type: object, additionalProperties: {type: string}}}
                endpoints:
                  type: array
                  items:
                    type: object
                    required: [port]
                    properties: {port: {type: string}, interval: {type: string, pattern: "^[0-9]+(ms|s|m|h)$"}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: prometheusrules.monitoring.coreos.com
spec:
  group: monitoring.coreos.com
  names: {kind: PrometheusRule, plural: prometheusrules}
  scope: Namespaced
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              properties:
                groups:
                  type: array
                  items:
                    type: object
                    required: [name, rules]
                    properties:
                      name: {type: string}
                      rules:
                        type: array
                        items:
                          type: object
                          required: [alert, expr]
                          properties:
                            alert: {type: string}
                            expr: {type: string}
                            for: {type: string, pattern: "^[0-9]+(ms|s|m|h)$"}
                            labels: {type: object, additionalProperties: {type: string}}
                            annotations: {type: object, additionalProperties: {type: string}}
