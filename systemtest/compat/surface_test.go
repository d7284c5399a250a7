package compat

import (
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"ringside/internal/rig"
)

// Guards what dashboards, scripts and SQL clients use of a running cluster. Each build makes a cluster, one tour is
// made of both, and all that it meets in the release must be met in the present build.
func TestRoutesFieldsMetricsAndFunctionsAreStillThere(t *testing.T) {
	rig.Soak(t)
	forEachRelease(t, releases, testSurface)
}

func testSurface(t *testing.T, release, present *build) {
	stamped := *present
	stamped.compile(t) // rig.Program has no revision for `version --json` to print
	paths := adminPaths(t, release)
	var before, after *tour
	var tours sync.WaitGroup // not t.Parallel: they mostly wait, and would queue behind the other tests
	tours.Go(func() {
		t.Run("tour of the release", func(t *testing.T) { before = makeTour(t, release, release, paths) })
	})
	tours.Go(func() {
		t.Run("tour of the present", func(t *testing.T) { after = makeTour(t, release, &stamped, paths) })
	})
	tours.Wait()
	if before == nil || after == nil {
		return
	}

	t.Run("the tour makes every kind of change", func(t *testing.T) {
		for _, path := range paths {
			if before.routes[routeOf(path, http.StatusMethodNotAllowed)] && !before.fields["POST "+path+" "] {
				t.Errorf("the tour does not post to %s", path)
			}
		}
	})
	t.Run("routes", func(t *testing.T) {
		wantKept(t, before.routes, after.routes, routeOf("/debug/pprof/", http.StatusOK))
	})
	t.Run("JSON fields", func(t *testing.T) {
		// What is optional in a topology, or in a list that happened to stay empty, depends on the moment of asking.
		for _, key := range taggedKeys(release.typeOf(t, "ringside/sidecar/topology", "Content"), "json", taggedKey{}) {
			if key.optional {
				delete(before.fields, "GET /topology "+key.path)
				delete(before.fields, "GET /topology "+key.path+"[]")
			}
		}
		maps.DeleteFunc(before.fields, func(path string, _ bool) bool {
			has := func(part string) bool { return strings.Contains(path, part) }
			transient := slices.ContainsFunc(release.transient, has)
			ranked := rankedField.FindStringSubmatch(path)
			inFullList := ranked != nil && after.fields["GET /statements "+ranked[1]]
			return transient || inFullList || inEmptyList(path, after.fields) || strings.HasSuffix(path, "[]")
		})
		wantKept(t, before.fields, after.fields, release.samples.field)
	})
	t.Run("metrics", func(t *testing.T) {
		wantKept(t, before.metrics, after.metrics, release.samples.metric)
	})
	t.Run("SQL functions", func(t *testing.T) {
		wantKept(t, before.functions, after.functions, sampleFunction)
	})
}

// rankedField matches the fields that only some statements have. top shows the five that happened to take longest, so
// it may lack one. It has them from /statements, which lists all.
var rankedField = regexp.MustCompile(`^top --json (\.statements\[\]\.(routes\.\w+|sqlstate|refused|not_cached|narrowed_by))$`)

// adminPaths reads the list with which a sidecar of the release answers an unknown path.
func adminPaths(t *testing.T, release *build) []string {
	t.Helper()
	c, a1 := newCluster(t, release, false)
	stop(t, a1)
	a1.Pprof = true
	c.start(t, release, a1)
	_, answer, err := request(a1, http.MethodGet, "/nothing", "", "")
	if err != nil {
		t.Fatal(err)
	}
	stop(t, a1)
	_, list, _ := strings.Cut(rig.Decode[struct{ Error string }](t, answer).Error, "but: ")
	return strings.Fields(list)
}
