package publish

import (
	"errors"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// DefaultTopicLevels is the default of Config.TopicLevels.
const DefaultTopicLevels = 200

// CheckLevels returns CodeLimit if an MQTT topic name has too many levels for a new message. The time to match a name
// grows with its levels times the wildcards of a binding. Dots count as separators too, because AMQP bindings split at them.
func (s *Service) CheckLevels(name string) error {
	limit := s.cfg.TopicLevels
	if len(name) < limit || strings.Count(name, "/")+strings.Count(name, ".") < limit {
		return nil
	}
	return levelsError{kernel.NewError(kernel.CodeLimit, "the topic has too many levels (limit %d, mqtt.max_filter_levels)", limit)}
}

type levelsError struct{ error }

func (e levelsError) Unwrap() error { return e.error }

// IsTooManyLevels reports whether err is from CheckLevels. Unlike most limits, that one does not pass with time.
func IsTooManyLevels(err error) bool {
	_, ok := errors.AsType[levelsError](err)
	return ok
}

// checkLevels applies CheckLevels to a client's publish. A will or a retained message may have been stored under a higher
// limit, so that will is still published, and that retained message can still be deleted.
func (p *Publisher) checkLevels(pub *publication, name string, r *kernel.Record) error {
	if pub.Will {
		return nil
	}

	tooDeep := p.s.CheckLevels(name)
	deletesRetained := pub.Retain && len(r.Value) == 0
	if tooDeep == nil || !deletesRetained {
		return tooDeep
	}

	// The permission comes first, so that a refusal does not reveal which topics have a message.
	if err := p.client.AllowMQTTPublish(name); err != nil {
		return err
	}
	isStored, err := p.s.cfg.Retained.Has(p.tenant, name)
	if err != nil || isStored {
		return err
	}
	return tooDeep
}
