# The chart with its defaults, for the namespace orch. Create that and the Secret orch first
# (orch help kubernetes), name your images here, and run: kubectl apply -k config/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [orch.yaml]
images:
  - { name: orch, newName: registry.example.com/orch }
  - { name: orch-worker, newName: registry.example.com/orch-worker }
