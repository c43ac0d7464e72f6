package status

import (
	"context"
	"testing"

	"golang.org/x/sync/semaphore"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
)

func TestCanceledSearchStopsWithinBatch(t *testing.T) {
	p, err := predicate.Compile(predicate.Spec{Text: "absent"})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	step := &searchStep{req: &statuspb.StepRequest{MaxMatches: 1}, res: &statuspb.StepResponse{}, predicate: p}
	for step.examine(ctx, &kernel.View{Size: 1024}) {
		if step.res.Bytes > stepCheckBytes {
			t.Fatalf("the step examined %d bytes, want at most %d", step.res.Bytes, stepCheckBytes)
		}
	}
}

func TestCanceledSearchStopsWaitingForItsTurn(t *testing.T) {
	s := &searchServer{slots: semaphore.NewWeighted(1)}
	s.slots.TryAcquire(1)
	ctx, cancel := context.WithCancel(t.Context())
	go cancel()
	if _, err := s.Step(ctx, &statuspb.StepRequest{Predicate: []byte("{}")}); kernel.CodeOf(err) != kernel.CodeUnavailable {
		t.Errorf("got %v, want CodeUnavailable", err)
	}
}
