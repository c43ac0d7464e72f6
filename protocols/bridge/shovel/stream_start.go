package shovel

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A shovel reads a stream or topic of this cluster through a share group of its own. The position in this file applies
// when that group is declared. From then on, the group holds the shovel's progress.

// Migrated says what a shovel that came from RabbitMQ does with the history that the migration copies into its stream.
//
// Clients may publish to the stream while the copy runs, so no offset separates their messages from the history.
// Each copied message has headerMigrated instead, and the shovel reads the whole stream.
type Migrated string

// The values of Endpoint.Migrated.
const (
	SkipMigrated   Migrated = "skip"   // the shovel at RabbitMQ has forwarded the history
	RepeatMigrated Migrated = "repeat" // it may not have
)

// headerMigrated holds the name of the stream into which a migration has copied a message.
const headerMigrated = kernel.HeaderReserved + "migrated"

const (
	// declareWait is how long the worker of a new shovel leaves it to Put to declare the share group.
	declareWait = 5 * time.Second
	declarePoll = 20 * time.Millisecond
)

// Start returns where a new shovel begins in a stream or topic of this cluster. It fails for an invalid x-stream-offset.
func (s *Spec) Start() (kernel.Position, error) {
	e := &s.Source
	copiesBacklog := s.Until == QueueLength || s.Until == Empty
	switch {
	case e.Migrated != "":
		return kernel.Position{Kind: kernel.AtStart}, nil
	case e.Stream:
		return e.streamOffset()
	case e.Queue != "" && s.Webhook == nil && !copiesBacklog:
		return kernel.Position{Kind: kernel.AtEnd}, nil // as in RabbitMQ
	}
	return kernel.Position{Kind: kernel.AtStart}, nil
}

// streamOffset parses the consumer argument x-stream-offset.
func (e *Endpoint) streamOffset() (kernel.Position, error) {
	object, err := fieldtable.DecodeObject(e.ConsumerArguments)
	if err != nil {
		return kernel.Position{}, err
	}
	arguments, err := object.Table()
	if err != nil {
		return kernel.Position{}, err
	}

	value, _ := arguments.Get("x-stream-offset")
	if n, ok := fieldtable.Argument(value).(int64); ok && n < 0 { // RabbitMQ takes it for the start
		return kernel.Position{Kind: kernel.AtStart}, nil
	}
	position, problem := queuesettings.ParsePosition(value)
	if problem != "" {
		return position, fmt.Errorf("invalid x-stream-offset: %s", problem)
	}
	return position, nil
}

// checkStart validates the settings of this file.
func (s *Spec) checkStart() error {
	e := &s.Source
	switch {
	case s.MarkMigrated && (s.Target.Remote() || s.Target.Queue == "" || !s.KeepAddress):
		return errors.New("dest-mark-migrated needs a dest-queue in this cluster, and dest-keep-address")
	case e.Migrated != "" && e.Migrated != SkipMigrated && e.Migrated != RepeatMigrated:
		return errors.New("src-migrated must be skip or repeat")
	case e.Migrated != "" && (e.Remote() || e.Queue == ""):
		return errors.New("src-migrated needs a stream of this cluster as src-queue")
	case e.Remote():
		return nil
	}

	_, err := s.Start()
	return err
}

// lacksStart reports whether a shovel has no share group yet, and the group's position depends on when it is declared.
func (s *Service) lacksStart(spec *Spec) bool {
	state := s.cfg.View.State()
	_, own := sourceQueue(state, spec)
	_, g := findSource(state, spec)
	start, err := spec.Start()
	return own && g == nil && !spec.Source.collects() && err == nil && start.Kind != kernel.AtStart
}

// awaitStart gives Put time to declare the share group of a new shovel, which is more exact than lateStart.
func (s *Service) awaitStart(ctx context.Context, spec *Spec) {
	for s.lacksStart(spec) && kernel.Now().Sub(spec.Created).Abs() < declareWait {
		if !wakeup.Sleep(ctx, declarePoll) {
			return
		}
	}
}

// lateStart replaces the end of the stream for a share group that was not declared with its shovel, for example because
// the stream or a permission was missing. The messages since then must not be skipped, even if the clocks differ.
func lateStart(spec *Spec) kernel.Position {
	return kernel.Position{Kind: kernel.AtArrival, Value: spec.Created.Add(-kernel.ClockTolerance).UnixMilli()}
}

// skips reports whether m is migrated history that the source leaves out.
func (e *Endpoint) skips(m *Message) bool {
	if e.Migrated != SkipMigrated {
		return false
	}
	stream, _ := reserved(m.View, headerMigrated)
	return string(stream) == e.Queue
}
