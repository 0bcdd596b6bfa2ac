# Pauses a rolling update of Assent while a pod is down. Without it, the StatefulSet controller also
# deletes a healthy pod, which leaves two of three nodes down. See "Upgrade" in ../helm/assent/README.md.
#
# Apply it once, as a cluster administrator: it covers every release in every namespace. It is not
# part of the chart because a release may be installed with rights to one namespace only.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: assent-rollout-guard
spec:
  failurePolicy: Fail
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  matchConstraints:
    objectSelector:
      matchLabels: {app.kubernetes.io/name: assent}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE]}
  matchConditions:
    # Users can still delete any pod, and evictions follow the disruption budget.
    - name: by-the-controller
      expression: request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller'
  variables:
    - name: owned
      expression: oldObject.metadata.?ownerReferences.orValue([]).exists(o, o.uid == params.metadata.uid)
    - name: ready
      expression: oldObject.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
    - name: scaledAway
      expression: int(oldObject.metadata.name.substring(size(params.metadata.name) + 1)) >= params.spec.replicas
    - name: allReady
      expression: params.status.?readyReplicas.orValue(0) >= [params.spec.replicas, params.status.replicas].max()
  validations:
    - expression: "!variables.owned || !variables.ready || variables.scaledAway || variables.allReady"
      messageExpression: oldObject.metadata.name + ' keeps running until all other pods are ready, to keep the quorum'
---
# To turn the guard off, change Deny to Warn. If the binding is deleted and created again, Kubernetes
# may evaluate it against outdated StatefulSets until the API server restarts.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: assent-rollout-guard
spec:
  policyName: assent-rollout-guard
  validationActions: [Deny]
  paramRef: # in the pod's namespace
    selector:
      matchLabels: {app.kubernetes.io/name: assent}
    parameterNotFoundAction: Allow
