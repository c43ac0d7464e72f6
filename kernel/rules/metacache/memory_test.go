package metacache

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

func TestTenThousandQueuesFitASmallNode(t *testing.T) {
	topic := &kernel.Topic{Name: strings.Repeat("q", 40), Partitions: 1, Queue: &kernel.Queue{}}
	binding := &catalog.Binding{Binding: kernel.Binding{Exchange: "amq.topic", Queue: topic.Name, Key: "a.b.c"}}
	size := topicSize(topic) + shareGroupSize(topic, &catalog.ShareGroup{}) + bindingSize(binding)
	l := account.NewLedger()
	l.SetLimit(256 << 20)
	if err := l.Of("/").Admit(account.Catalog, 10_000*size); err != nil {
		t.Errorf("10,000 bound queues of %d bytes: %v", size, err)
	}
}
