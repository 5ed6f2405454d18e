# A complete cluster on Kubernetes 1.28 or later: three members of the metadata service, registry nodes over a bucket, and
# gateways behind a load balancer. docs/kubernetes.md has the steps.
#
#   kubectl apply -k deploy/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: roadstead
resources:
  - namespace.yaml
  - metadata.yaml
  - nodes.yaml
  - gateways.yaml
  - network.yaml
# A changed configuration gets a new name, so that Kubernetes replaces the pods one by one.
secretGenerator:
  - name: metadata-config
    files: [config.yml=metadata.yml]
  - name: nodes-config
    files: [config.yml=nodes.yml]
  - name: gateways-config
    files: [config.yml=gateways.yml]
images:
  - name: roadstead
    newName: registry.example/roadstead
    newTag: latest
