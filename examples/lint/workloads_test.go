package lint

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
)

func names(containers []corev1.Container) string {
	var all []string
	for _, c := range containers {
		all = append(all, c.Name)
	}
	return strings.Join(all, " ")
}

// checkPod guards that the level restricted of Pod Security admits a pod, and that the cluster autoscaler may evict it.
func checkPod(t *testing.T, kind string, pod corev1.PodTemplateSpec) {
	t.Helper()
	shared := pod.Spec.SecurityContext
	if !*shared.RunAsNonRoot || shared.SeccompProfile == nil {
		t.Errorf("%s: the pod is not restricted: %v", kind, shared)
	}
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		s := c.SecurityContext
		if s == nil || *s.AllowPrivilegeEscalation || !slices.Contains(s.Capabilities.Drop, "ALL") {
			t.Errorf("%s: container %s is not restricted: %v", kind, c.Name, s)
		}
	}
	evictable := strings.Split(pod.Annotations["cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"], ",")
	for _, v := range pod.Spec.Volumes {
		if v.EmptyDir != nil && !slices.Contains(evictable, v.Name) {
			t.Errorf("%s: volume %s pins the pod to its node", kind, v.Name)
		}
	}
}

// checkSidecar guards that a pod has the same sidecar, volumes and labels as the Deployment of the first example, and
// its init containers in the given order.
func checkSidecar(t *testing.T, kind string, pod corev1.PodTemplateSpec, order string) {
	t.Helper()
	if got := names(pod.Spec.InitContainers); got != order {
		t.Fatalf("%s: the init containers are %q, want %q", kind, got, order)
	}
	checkPod(t, kind, pod)
	model := decode(t, mustTool(t, "kustomize", "build", ".")).deployments[0].Spec.Template.Spec
	at := slices.Index(strings.Fields(order), "ringside")
	got := corev1.PodSpec{InitContainers: pod.Spec.InitContainers[at : at+1], Volumes: pod.Spec.Volumes}
	want := corev1.PodSpec{InitContainers: model.InitContainers[:1], Volumes: model.Volumes}
	if got.String() != want.String() {
		t.Errorf("%s: the sidecar is\n%v\nwant\n%v", kind, &got, &want)
	}
	if pod.Labels["ringside.example/sidecar"] != "true" || pod.Labels["ringside.example/gossip"] != "true" {
		t.Errorf("%s: the pod's labels are %v", kind, pod.Labels)
	}
}

func TestComponentOnOtherWorkloads(t *testing.T) {
	all := decode(t, mustTool(t, "kustomize", "build", "workloads"))
	checkSidecar(t, "Job", all.jobs[0].Spec.Template, "ringside")
	checkSidecar(t, "CronJob", all.cronJobs[0].Spec.JobTemplate.Spec.Template, "ringside")
	set := all.sets[0].Spec.Template
	checkSidecar(t, "StatefulSet", set, "database-proxy ringside prepare")
	if proxy := set.Spec.InitContainers[0]; proxy.RestartPolicy == nil || proxy.StartupProbe == nil {
		t.Errorf("moving the proxy has changed it: %v", &proxy)
	}
}

// Guards that the label alone decides, also for a kind that has no example.
func TestComponentFollowsTheLabel(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(kubernetesDir)); err != nil {
		t.Fatal(err)
	}
	for file, change := range map[string]*strings.Replacer{
		"app/deployment.yaml":    strings.NewReplacer("kind: Deployment", "kind: DaemonSet", "  replicas: 3\n", ""),
		"workloads/job.yaml":     strings.NewReplacer("ringside.example/sidecar", "other"),
		"workloads/cronjob.yaml": strings.NewReplacer("ringside.example/sidecar", "other"),
	} {
		text := change.Replace(string(read(t, kubernetesDir, file)))
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	all := decode(t, mustTool(t, "kustomize", "build", dir), mustTool(t, "kustomize", "build", dir+"/workloads"))
	checkSidecar(t, "DaemonSet", all.daemons[0].Spec.Template, "ringside migrate")
	job, cron := all.jobs[0].Spec.Template.Spec, all.cronJobs[0].Spec.JobTemplate.Spec.Template.Spec
	if got := names(slices.Concat(job.InitContainers, cron.InitContainers)); got != "" {
		t.Errorf("workloads without the label have got %q", got)
	}
}

// Guards that the sidecars of an overlay that renames all objects still find each other.
func TestGossipFollowsARenamedService(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(filepath.Join(dir, "base"), os.DirFS(kubernetesDir)); err != nil {
		t.Fatal(err)
	}
	renamed := func(base string) objects {
		overlay := []byte("namePrefix: shop-\nresources: [" + base + "]\n")
		if err := os.WriteFile(filepath.Join(dir, "kustomization.yaml"), overlay, 0o600); err != nil {
			t.Fatal(err)
		}
		return decode(t, mustTool(t, "kustomize", "build", dir))
	}
	app, others := renamed("base"), renamed("base/workloads")
	for kind, pod := range map[string]corev1.PodTemplateSpec{
		"Deployment": app.deployments[0].Spec.Template, "Job": others.jobs[0].Spec.Template,
		"CronJob": others.cronJobs[0].Spec.JobTemplate.Spec.Template,
	} {
		variable := pod.Spec.InitContainers[0].Env[2]
		annotation := strings.Split(variable.ValueFrom.FieldRef.FieldPath, "'")[1]
		inFile := strings.Contains(app.configMaps[0].Data["ringside.yaml"], `join: ["${`+variable.Name)
		if got := pod.Annotations[annotation]; got != app.services[0].Name || !inFile {
			t.Errorf("%s: joins %q, want %q; the file has the variable: %v", kind, got, app.services[0].Name, inFile)
		}
	}
}

func TestPolicyReachesManagedServers(t *testing.T) {
	var ports []string
	for _, rule := range decode(t, mustTool(t, "kustomize", "build", ".")).policies[0].Spec.Egress {
		if slices.ContainsFunc(rule.To, func(p networkingv1.NetworkPolicyPeer) bool { return p.IPBlock != nil }) {
			for _, port := range rule.Ports {
				ports = append(ports, port.Port.String())
			}
		}
	}
	if !slices.Equal(ports, []string{"5432", "6379"}) {
		t.Errorf("outside the cluster the pods reach the ports %q", ports)
	}
}

func TestChartTakesTheUsualValuesOfAPod(t *testing.T) {
	rendered := mustTool(t, chart("template", "--values", "../lint/testdata/pod.yaml")...)
	pod := decode(t, rendered).deployments[0].Spec.Template
	spec, own := pod.Spec, pod.Spec.Containers[0]
	for value, ok := range map[string]bool{
		"serviceAccountName":           spec.ServiceAccountName == "database",
		"automountServiceAccountToken": *spec.AutomountServiceAccountToken,
		"podLabels":                    pod.Labels["team"] == "shop" && pod.Labels["ringside.example/gossip"] == "true",
		"podAnnotations":               pod.Annotations["owner"] == "shop",
		"env":                          len(own.Env) == 4 && own.Env[3].Name == "PGSSLROOTCERT",
		"envFrom":                      len(own.EnvFrom) == 1,
		"extraVolumeMounts":            len(own.VolumeMounts) == 5 && own.VolumeMounts[4].Name == "authority",
		"extraVolumes":                 len(spec.Volumes) == 5 && spec.Volumes[4].Name == "authority",
		"initContainers":               names(spec.InitContainers) == "database-proxy",
		"extraContainers":              names(spec.Containers) == "ringside logs",
		"topologySpreadConstraints":    len(spec.TopologySpreadConstraints) == 1,
	} {
		if !ok {
			t.Errorf("%s has no effect:\n%s", value, rendered)
		}
	}
}
