package problem

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// maxSizedBuffers limits the buffers that are measured in bytes, which may read from disk.
const maxSizedBuffers = 1000

// shovelBuffer is the queue of this cluster in which messages wait for a shovel.
type shovelBuffer struct {
	spec  *shovel.Spec
	queue status.ShareGroup
}

func (b *shovelBuffer) bytes() int64 { return b.queue.Stats.GetBacklog().GetBytes() }

// largeShovelBuffers returns the buffers on disk with at least minBytes, the largest first.
func (s *Service) largeShovelBuffers(ctx context.Context, minBytes int64) (buffers []shovelBuffer) {
	var queues []status.ShareGroup
	readers := map[kernel.ShareGroupAddress]*shovel.Spec{}
	for _, spec := range s.allShovels() {
		source := s.shovels.SourceQueue(spec)
		q, ok := s.broker.Status.Queue(source.Tenant, source.Name)
		if ok && !q.Topic.Volatile() && !spec.IsMove() && spec.Result == nil && readers[q.Address] == nil {
			readers[q.Address] = spec
			queues = append(queues, q)
		}
	}

	s.broker.Status.MeasureShareGroups(ctx, queues, nil)
	slices.SortFunc(queues, func(a, b status.ShareGroup) int { return cmp.Compare(b.Messages().Total(), a.Messages().Total()) })
	queues = queues[:min(len(queues), maxSizedBuffers)]
	s.broker.Status.MeasureShareGroups(ctx, queues, &statuspb.Detail{Backlog: true})

	for _, q := range queues {
		b := (shovelBuffer{readers[q.Address], q})
		if b.bytes() >= minBytes {
			buffers = append(buffers, b)
		}
	}
	slices.SortFunc(buffers, func(a, b shovelBuffer) int { return cmp.Compare(b.bytes(), a.bytes()) })
	return buffers
}

// problem describes a buffer that fills the disk. Its messages may have no other copy, so the advice is to deliver them.
func (b *shovelBuffer) problem() Problem {
	spec := b.spec
	message := fmt.Sprintf("About %s of messages wait for shovel '%s' in queue '%s'.",
		humanize.IBytes(uint64(b.bytes())), spec.Name, b.queue.Name)
	remedy, verb := "Let the shovel reach its target", "describe"
	if spec.Stopped {
		remedy, verb = "Start the shovel", "start"
	}

	advice := remedy + ", or add disk space. To protect the disk in future, give the queue a policy with max-length-bytes, " +
		"which drops the oldest messages beyond it. First run: " + kernel.Command(spec.Tenant, []string{"shovel", verb}, spec.Name)
	return Problem{
		Kind:     Backlog,
		Severity: Warning,
		Tenant:   spec.Tenant,
		Name:     spec.Name,
		Title:    "The buffer of a shovel fills the disk",
		Object:   Object{ShovelObject, spec.Name},
		Message:  message,
		Advice:   advice,
		Public:   Text{message, advice},
	}
}
