# Three primaries with a replica each. Needs a secret `moon` with the key `password`.
# moon.yaml is the chart with its defaults: change the chart, then `make kustomize`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - moon.yaml
