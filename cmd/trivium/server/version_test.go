package server

import (
	"runtime/debug"
	"testing"
)

func TestVersionIsThatOfTheInstalledModule(t *testing.T) {
	for module, want := range map[string]string{
		"v0.1.0-rc.1": "v0.1.0-rc.1",
		"(devel)":     "0.1.0-dev",
		"":            "0.1.0-dev",
	} {
		info := &debug.BuildInfo{Main: debug.Module{Version: module}}
		if got := moduleVersion(info, true); got != want {
			t.Errorf("version for the module version %q: got %q, want %q", module, got, want)
		}
	}
}
