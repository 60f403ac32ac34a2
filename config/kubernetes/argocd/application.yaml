# Change the repository and the images, and create the Secret orch first: orch help kubernetes
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: orch
  namespace: argocd
spec:
  project: default
  source:
    repoURL: https://git.example.com/orch.git
    targetRevision: main
    path: config/helm/orch
    helm:
      valuesObject:
        existingSecret: orch
        image: { repository: registry.example.com/orch }
        workerImage: { repository: registry.example.com/orch-worker }
  destination:
    server: https://kubernetes.default.svc
    namespace: orch
  syncPolicy:
    automated: { prune: true, selfHeal: true }
    syncOptions: [CreateNamespace=true]
