package rest

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

// Every kernel error code maps to an HTTP status.
func TestKernelErrorStatuses(t *testing.T) {
	for code := kernel.CodeInternal; code <= kernel.CodeDropped; code++ {
		if e := kernelErrors[code]; e.Status < 400 || e.Kind == "" {
			t.Errorf("code %d: %+v", code, e)
		}
	}
}
