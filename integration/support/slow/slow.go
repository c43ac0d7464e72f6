// Package slow separates the tests of `make test`, which runs go test -short,
// from those that only `make test-full` runs. Tests in any package may import it.
package slow

import "testing"

// Skip skips the test under -short. Call it first in a test that takes more than
// about two seconds or that asserts on elapsed time or memory use.
func Skip(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow; make test-full runs it")
	}
}
