package lint

import (
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

const (
	kubernetesDir = "../kubernetes"
	// drainSeconds is how long a process lets transactions finish after SIGTERM.
	drainSeconds = 10
)

// tool runs helm or kustomize in the folder of the examples.
func tool(t *testing.T, args ...string) (stdout, stderr string, err error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "../../scripts/tool", args...)
	var said strings.Builder
	cmd.Dir, cmd.Stderr = kubernetesDir, &said
	out, err := cmd.Output()
	return string(out), said.String(), err
}

func mustTool(t *testing.T, args ...string) string {
	t.Helper()
	stdout, stderr, err := tool(t, args...)
	if err != nil {
		t.Fatalf("%q: %v\n%s%s", args, err, stdout, stderr)
	}
	return stdout
}

// chart returns the arguments of a command of Helm for the example of a fleet, with further ones.
func chart(command string, more ...string) []string {
	return append([]string{
		"helm", command, "ringside-sql", "--values", "fleet/values.yaml", "--set-file", "config=fleet/ringside.yaml",
	}, more...)
}

// podMonitor has the fields of the Prometheus Operator's type that the examples may use.
type podMonitor struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Spec              struct {
		Selector            metav1.LabelSelector
		PodMetricsEndpoints []struct {
			Port, Path    string
			Authorization struct{ Credentials corev1.SecretKeySelector }
			Relabelings   []struct{ Action, TargetLabel, Replacement string }
		}
	}
}

// objects are rendered manifests, by their types.
type objects struct {
	deployments []appsv1.Deployment
	sets        []appsv1.StatefulSet
	daemons     []appsv1.DaemonSet
	jobs        []batchv1.Job
	cronJobs    []batchv1.CronJob
	services    []corev1.Service
	configMaps  []corev1.ConfigMap
	secrets     []corev1.Secret
	policies    []networkingv1.NetworkPolicy
	budgets     []policyv1.PodDisruptionBudget
	monitors    []podMonitor
}

// decode fails on a kind, or a field, that the API does not have.
func decode(t *testing.T, texts ...string) (all objects) {
	t.Helper()
	for _, text := range regexp.MustCompile(`(?m)^---\n`).Split(strings.Join(texts, "---\n"), -1) {
		var meta metav1.TypeMeta
		err := yaml.Unmarshal([]byte(text), &meta)
		switch kind := meta.APIVersion + " " + meta.Kind; {
		case err != nil, strings.TrimSpace(text) == "":
		case kind == "apps/v1 Deployment":
			err = add(&all.deployments, text)
		case kind == "apps/v1 StatefulSet":
			err = add(&all.sets, text)
		case kind == "apps/v1 DaemonSet":
			err = add(&all.daemons, text)
		case kind == "batch/v1 Job":
			err = add(&all.jobs, text)
		case kind == "batch/v1 CronJob":
			err = add(&all.cronJobs, text)
		case kind == "v1 Service":
			err = add(&all.services, text)
		case kind == "v1 ConfigMap":
			err = add(&all.configMaps, text)
		case kind == "v1 Secret":
			err = add(&all.secrets, text)
		case kind == "networking.k8s.io/v1 NetworkPolicy":
			err = add(&all.policies, text)
		case kind == "policy/v1 PodDisruptionBudget":
			err = add(&all.budgets, text)
		case kind == "monitoring.coreos.com/v1 PodMonitor":
			err = add(&all.monitors, text)
		default:
			t.Fatalf("unknown kind %q:\n%s", kind, text)
		}
		if err != nil {
			t.Fatalf("%v:\n%s", err, text)
		}
	}
	return all
}

func add[T any](list *[]T, text string) error {
	var object T
	err := yaml.UnmarshalStrict([]byte(text), &object)
	*list = append(*list, object)
	return err
}

// selections says for each selector which Deployments' pods it selects.
func (o objects) selections() map[string]string {
	found := map[string]string{}
	note := func(what string, selector map[string]string) {
		var names []string
		for _, d := range o.deployments {
			with := maps.Clone(d.Spec.Template.Labels)
			if maps.Copy(with, selector); maps.Equal(with, d.Spec.Template.Labels) {
				names = append(names, d.Name)
			}
		}
		found[what] = strings.Join(names, " ")
	}
	for _, d := range o.deployments {
		note("Deployment/"+d.Name, d.Spec.Selector.MatchLabels)
	}
	for _, s := range o.services {
		note("Service/"+s.Name, s.Spec.Selector)
	}
	for _, b := range o.budgets {
		note("PodDisruptionBudget/"+b.Name, b.Spec.Selector.MatchLabels)
	}
	for _, m := range o.monitors {
		note("PodMonitor/"+m.Name, m.Spec.Selector.MatchLabels)
	}
	for _, p := range o.policies {
		note("NetworkPolicy/"+p.Name, p.Spec.PodSelector.MatchLabels)
		for _, rule := range p.Spec.Ingress {
			if pods := rule.From[0].PodSelector; pods != nil {
				note("NetworkPolicy/"+p.Name+" from "+rule.Ports[0].Port.String(), pods.MatchLabels)
			}
		}
		for _, rule := range p.Spec.Egress {
			for _, port := range rule.Ports {
				if pods := rule.To[0].PodSelector; pods != nil {
					note("NetworkPolicy/"+p.Name+" to "+port.Port.String(), pods.MatchLabels)
				}
			}
		}
	}
	return found
}

// checkContainer checks what the sidecar and the SQL Service have in common.
func checkContainer(t *testing.T, pod corev1.PodSpec, c corev1.Container) {
	t.Helper()
	switch s := c.SecurityContext; {
	case c.Image != "registry.example.com/ringside:change-me":
		t.Errorf("the image is %s", c.Image)
	case c.StartupProbe.HTTPGet == nil || c.ReadinessProbe.HTTPGet == nil || c.LivenessProbe.HTTPGet == nil:
		t.Error("a probe is no HTTP request")
	case !*s.ReadOnlyRootFilesystem || *s.AllowPrivilegeEscalation || !*pod.SecurityContext.RunAsNonRoot:
		t.Error("the container may do more than it must")
	case c.Resources.Limits.Memory().IsZero() || c.Resources.Requests.Cpu().IsZero():
		t.Errorf("resources: %v", c.Resources)
	case len(c.EnvFrom) > 0, slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.SubPath != "" }):
		t.Error("a changed Secret or ConfigMap would not reach the process")
	}
}

func TestComponent(t *testing.T) {
	for _, dir := range []string{".", "fleet"} {
		all := decode(t, mustTool(t, "kustomize", "build", dir))
		pod := all.deployments[0].Spec.Template.Spec
		checkContainer(t, pod, pod.InitContainers[0])
		if policy := pod.InitContainers[0].RestartPolicy; policy == nil || *policy != corev1.ContainerRestartPolicyAlways {
			t.Errorf("%s: the first init container is no native sidecar", dir)
		}
		if name := all.configMaps[0].Name; name != "ringside" {
			t.Errorf("%s: the ConfigMap is named %s, so a change would restart the application", dir, name)
		}

		// The component only adds.
		own := decode(t, string(read(t, kubernetesDir, "app/deployment.yaml"))).deployments[0].Spec.Template.Spec
		if pod.InitContainers, pod.Volumes = pod.InitContainers[1:], nil; pod.String() != own.String() {
			t.Errorf("%s: the application's pod has become\n%v\nfrom\n%v", dir, &pod, &own)
		}
	}
}

func TestChart(t *testing.T) {
	mustTool(t, chart("lint", "--strict")...)
	all := decode(t, mustTool(t, chart("template", "--name-template", "sql", "--set", "podMonitor.enabled=true")...),
		mustTool(t, "kustomize", "build", "fleet"), string(read(t, kubernetesDir, "podmonitor.yaml")))
	const sql, both = "sql-ringside-sql", "sql-ringside-sql app"
	want := map[string]string{
		"Deployment/app": "app", "PodMonitor/ringside": "app", "NetworkPolicy/app": "app",
		"Service/ringside-gossip": both, "NetworkPolicy/app from 7946": both,
		"NetworkPolicy/app to 7946": both, "NetworkPolicy/app to 6432": both,
		"Deployment/" + sql: sql, "Service/" + sql: sql, "PodDisruptionBudget/" + sql: sql, "PodMonitor/" + sql: sql,
		"NetworkPolicy/" + sql: sql, "NetworkPolicy/" + sql + " from 6432": "app", "NetworkPolicy/" + sql + " from 7946": both,
	}
	if got := all.selections(); !maps.Equal(got, want) {
		t.Errorf("the selectors choose\n%q\nwant\n%q", got, want)
	}
	pod := all.deployments[0].Spec.Template.Spec
	checkContainer(t, pod, pod.Containers[0])
	checkPod(t, "the chart", all.deployments[0].Spec.Template)
	if delay := pod.Containers[0].Lifecycle.PreStop.Sleep.Seconds; *pod.TerminationGracePeriodSeconds <= delay+drainSeconds {
		t.Error("the kubelet would kill the process while it finishes transactions")
	}
	if len(pod.Affinity.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution) == 0 {
		t.Error("the pods may share a node")
	}
	if all.services[0].Spec.SessionAffinity != corev1.ServiceAffinityClientIP {
		t.Error("a cancel request may reach another process than its statement")
	}
}

func TestChartWithEveryOption(t *testing.T) {
	all := decode(t, mustTool(t, chart("template", "--name-template", strings.Repeat("x", 53), "--set", strings.Join([]string{
		"gossip.createService=true", "podMonitor.enabled=true", "podMonitor.labels.release=a", "image.pullSecrets={a}",
		"service.annotations.a=b", "podAnnotations.a=b", "nodeSelector.a=b", "tolerations[0].key=a", "priorityClassName=a",
		"affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=1",
		"podDisruptionBudget.maxUnavailable=50%", "postgres.query_wait=1m",
	}, ","))...))
	d := all.deployments[0]
	if longest := d.Name + "-0123456789-01234"; len(longest) > 63 {
		t.Errorf("host names such as %s would be cut, and may collide", longest)
	}
	if all.selections()["Service/ringside-gossip"] != d.Name || all.monitors[0].Labels["release"] != "a" ||
		d.Spec.Template.Spec.Affinity.NodeAffinity == nil ||
		!strings.Contains(all.configMaps[0].Data["ringside.yaml"], "\n  query_wait: 1m\n") {
		t.Errorf("an option has no effect: %+v", all)
	}
}

func TestChartRefuses(t *testing.T) {
	for want, args := range map[string][]string{
		"config has a section postgres": {"--set-file", "config=ringside.yaml"},
		"config must have admin.listen": {"--set-file", "config=../systemd/ringside.yaml"},
		"config must have gossip.join":  {"--set-file", "config=../lint/testdata/otherjoin.yaml"},
		"env has GOSSIP_SERVICE":        {"--set", "env[0].name=GOSSIP_SERVICE"},
		"postgres.users is empty":       {"--set-json", "postgres.users=[]"},
		"tlsSecret is empty":            {"--set", "tlsSecret="},
		"image.tag is empty":            {"--set", "image.tag="},
		"password":                      {"--set", "postgres.users[0].password=secret"},
		"listen":                        {"--set", "postgres.listen=127.0.0.1"},
		"sqlFrom":                       {"--set-json", "networkPolicy.sqlFrom=[]"},
		"env has GOMEMLIMIT":            {"--set", "env[0].name=GOMEMLIMIT"},
		"podLabels":                     {"--set-json", `podLabels={"app.kubernetes.io/name":"other"}`},
		"server_password": {"--set-json", `postgres.users=[{"name":"app","password":"file:/run/secrets/ringside/a",` +
			`"server_password":"secret"}]`},
		"replicaCount": {"--set", "replicaCount=2"},
	} {
		if _, stderr, err := tool(t, chart("template", args...)...); err == nil || !strings.Contains(stderr, want) {
			t.Errorf("%q: %v, want an error with %q:\n%s", args, err, want, stderr)
		}
	}
}
