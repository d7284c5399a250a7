// Package refpage serves the tests that generate the pages of docs/reference from the code. Such a page has a written
// introduction, then a marker line, then the generated text. The tests fail if that text is out of date, and rewrite
// it when they run with -update, as `make docs` does.
package refpage
