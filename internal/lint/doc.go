// Package lint has the tests that check the repository itself: which package may import which, that connections,
// topology updates and queries of the system catalogs each stay in one place, that links lead somewhere, that the
// version is the same everywhere, and that scripts/setup installs what is missing.
//
// layering_test.go has the one list of the module's packages. Add each new package to it.
package lint
