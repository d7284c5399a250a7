package scatter

import (
	"slices"
	"strconv"

	"github.com/sqlc-dev/oliphant/ast"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// facts are what is known of one statement, and what is decided of its plan. All steps share them.
type facts struct {
	in   Request
	plan GenericPlan
	// err is the first failure. The steps go on after one, and Build discards their result.
	err error
	// questions are those that in.Answers lacks. The steps go on with a guess, so that the caller can ask all at once.
	questions []Question

	markers  markers
	aliases  map[string]bool          // all that are taken
	versions aliasSet                 // the aliases of OLD and NEW in RETURNING
	tables   map[string]bind.Relation // by alias
	types    map[columnID]uint32      // of the columns of tables, and of those that subqueries pass on
}

// ask returns the answer to a question. If the Request has none, it notes the question.
func (fs *facts) ask(q Question) (Answer, bool) {
	answers := func(a Answer) bool { return a.equal(q) }
	at := slices.IndexFunc(fs.in.Answers, answers)
	if at < 0 {
		if !slices.ContainsFunc(fs.questions, q.equal) {
			fs.questions = append(fs.questions, q)
		}
		return Answer{}, false
	}
	if !slices.ContainsFunc(fs.plan.Answers, answers) {
		fs.plan.Answers = append(fs.plan.Answers, fs.in.Answers[at])
	}
	return fs.in.Answers[at], true
}

func (fs *facts) parse(text string) *ast.Node {
	statement, err := syntax.Parse(text)
	if err != nil {
		fs.refuse("the statement needs several shards, but cannot be rewritten for them: "+err.Error(),
			"Pass texts beyond ASCII as parameters, or use the client encoding UTF8.")
	}
	return statement
}

func (fs *facts) print(statement *ast.Node) Template {
	return fs.markers.template(fs.deparse(statement))
}

// deparse returns a text that still has the markers.
func (fs *facts) deparse(statement *ast.Node) string {
	if fs.err != nil {
		return ""
	}
	text, err := syntax.Deparse(statement)
	if err != nil {
		fs.refuse("the statement needs several shards, but cannot be rewritten for them: "+err.Error(), giveKey)
	}
	return text
}

// newAlias returns a name that no other relation of the statement has: the wanted one if it is free.
func (fs *facts) newAlias(wanted string) string {
	for n := len(fs.aliases); wanted == "" || fs.aliases[wanted]; n++ {
		wanted = "ringside_" + strconv.Itoa(n)
	}
	fs.aliases[wanted] = true
	return wanted
}

const giveKey = "Add a condition on the shard key, so that one shard can answer."

func (fs *facts) refuse(reason, cure string) {
	if fs.err == nil {
		fs.err = &syntax.Error{Code: "0A000", Message: reason, Hint: cure}
	}
}

// unsupported refuses a feature that only statements for one shard may use.
func (fs *facts) unsupported(feature string) {
	fs.refuse(feature+" is not supported in a statement that needs several shards", giveKey)
}

// typeOf returns the type of an expression that is a column of a table, or 0.
func (fs *facts) typeOf(n *ast.Node) uint32 {
	id, _ := columnIDOf(n)
	return fs.types[id]
}
