package shovel

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/binaryheader"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
)

// A shovel with Spec.Otherwise treats a message that its filter does not select like one that its target refuses: it stores
// the message in a queue, and only then settles it. Unlike a dead letter, the message keeps its address and its TTL.

// headerUnmatched marks such a message. Its decimal value counts the shovels that have passed the message to their
// otherwise queues, which ends a loop that checkLoops could not see, such as one through a later binding.
const headerUnmatched = kernel.HeaderReserved + "shovel-unmatched"

// OtherwiseQueue returns the queue for the messages that the filter does not select, or "". It is in the same tenant as the
// dead-letter queue.
func (s *Spec) OtherwiseQueue() (tenant, queue string) {
	tenant, _ = s.DeadLetters()
	return tenant, s.Otherwise
}

// checkOtherwise validates Spec.Otherwise.
func (s *Spec) checkOtherwise() error {
	tenant, queue := s.OtherwiseQueue()
	isAt := func(e *Endpoint, name string) bool { return !e.Remote() && e.Tenant == tenant && name == queue }

	switch from, to := &s.Source, &s.Target; {
	case queue == "":
		return nil
	case s.Filter == nil:
		return errors.New("the otherwise queue has no effect without a condition")
	case s.IsMove():
		return errors.New("a shovel that ends at the length of its queue leaves the other messages there, and takes no otherwise queue")
	case kernel.CheckName("queue", queue) != nil || kernel.IsShare(queue):
		return errors.New("the name of the otherwise queue is invalid")
	case isAt(from, from.Queue), isAt(from, from.Topic), isAt(from, ownName(s)):
		return errors.New("the source and the otherwise queue are the same")
	case isAt(to, to.queueName()), to.Protocol == Kafka && isAt(to, to.Topic):
		return errors.New("the target and the otherwise queue are the same")
	}
	return nil
}

// errUnmatched returns the reason that a message gets if a filter does not select it.
func errUnmatched(filter *predicate.Spec) error {
	return fmt.Errorf("the condition is not met: %v", filter)
}

// otherwiseSpec returns a definition whose target is the otherwise queue.
func (s *Spec) otherwiseSpec() *Spec {
	spec := s.toQueue(s.OtherwiseQueue())
	spec.WaitForRoom = s.WaitForRoom // a limit on that queue must not stop the selected messages, unless the user asks for it
	return spec
}

// declareOtherwise creates a missing otherwise queue, so that its consumers can start before its first message.
func (s *Service) declareOtherwise(ctx context.Context, spec *Spec) error {
	if spec.Otherwise == "" {
		return nil
	}

	e := &spec.otherwiseSpec().Target
	c, err := s.client(spec, e.Tenant)
	if err == nil {
		err = s.declareTarget(ctx, c, e, nil)
	}
	if err != nil {
		return fmt.Errorf("otherwise queue: %w", err)
	}
	return nil
}

// otherwiseLetter returns what the shovel stores for a message that its filter does not select. A message in a loop goes
// to the dead-letter queue instead.
func (t *shovelTask) otherwiseLetter(m *Message) (letter *Message, err error) {
	letter = &Message{View: m.received, Topic: m.Topic, Key: t.spec.Otherwise, Err: errNotSent}
	count, _ := reserved(m.received, headerUnmatched)
	passes := 0
	if len(count) > 0 {
		passes, _ = strconv.Atoi(string(count)) // the broker has written it
	}

	reason := t.unmatchedText
	if passes >= maxPlaces {
		_, letter.Key = t.spec.DeadLetters()
		m.filtered, m.Err = false, Refusal(errLoop)
		reason, passes = errorText(errLoop), 0
	}

	r := &t.letter
	copyRecord(r, m.received)
	removeHeaders(r, headerOrigin, headerOriginTopic, headerUnmatched)
	_, isAMQP := reserved(m.received, kernel.HeaderExchange)
	if !isAMQP && !letter.isMQTTPublish() {
		setAddress(r, kernel.ExchangeDefault, m.Topic, true) // a Kafka record does not name its topic
		addHeader(r, headerOriginTopic, []byte(m.Topic))
	}

	tenant, _ := t.spec.OtherwiseQueue()
	addHeader(r, headerOrigin, []byte(t.spec.nameIn(tenant)))
	addHeader(r, headerUnmatched, []byte(strconv.Itoa(passes+1)))
	setText(r, HeaderError, reason)
	letter.View, err = NewView(r, true)
	return letter, err
}

// forgetUnmatched removes what otherwiseLetter has added besides the origin. It also removes the retain flag, because
// the topic may have a newer message by now.
func forgetUnmatched(r *kernel.Record) {
	removeHeaders(r, headerUnmatched, HeaderError, kernel.HeaderRetain)
	for i := range r.Headers {
		h := &r.Headers[i]
		if h.Key == kernel.HeaderTable {
			h.Value = binaryheader.Edit(h.Value, func(table []byte) []byte {
				return fieldtable.Keep(table, func(name, _ []byte) bool { return string(name) != HeaderError })
			})
		}
	}
}

// retest returns why a redrive leaves a restored message in its queue, or nil if the filter of its origin selects it.
func (t *shovelTask) retest(m *Message, origin *Spec) error {
	if origin.Filter == nil {
		return nil
	}

	filter := t.originFilters[origin]
	if filter == nil {
		var err error
		if filter, err = predicate.Compile(*origin.Filter); err != nil {
			return err
		}
		t.originFilters[origin] = filter
	}

	if !filter.Match(m.View) {
		return fmt.Errorf("shovel '%s': %w", origin.Name, errUnmatched(origin.Filter))
	}
	return nil
}
