package inbox_test

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
)

// flipIn changes a bit that follows marker in the first segment of a data directory. A second call undoes that.
func flipIn(t *testing.T, dir, marker string) {
	t.Helper()
	names, _ := filepath.Glob(filepath.Join(dir, "group-1", "segments", "*.seg"))
	data, err := os.ReadFile(names[0])
	brokertest.Must(t, err)
	at := bytes.Index(data, []byte(marker)) + len(marker)

	f, err := os.OpenFile(names[0], os.O_RDWR, 0)
	brokertest.Must(t, err)
	_, err = f.WriteAt([]byte{data[at] ^ 1}, int64(at))
	brokertest.Must(t, err)
	brokertest.Must(t, f.Close())
}

func TestIndexerPassesAnUnreadableMessageAndReturnsToIt(t *testing.T) {
	slow.Skip(t)
	dir := t.TempDir()
	f := &fixture{t: t, tenant: kernel.DefaultTenant, outcomes: brokertest.NewOutcomes()}
	f.use(brokertest.Open(t, dir))
	f.attach("c").subscribe(subscription("a", 1)).detach()

	var values []string
	for i, label := range []string{"the first", "the second", "the third"} {
		noise := make([]byte, 10<<10) // not compressed with others
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(noise)
		values = append(values, label+string(noise))
		f.publish("a", values[i])
	}

	// A later sweep would store a watermark above the forgotten entries.
	f.until("the whole index is stored", func() bool { return f.x.Watermark(f.topic) == int64(len(values)) })
	brokertest.Must(t, f.x.ForgetIndex(f.topic))
	_, err := f.leader.Store().Checkpoint(brokertest.Soon(t))
	brokertest.Must(t, err)
	brokertest.Close(t, f.broker)

	flipIn(t, dir, "the second")
	f.use(brokertest.Open(t, dir))
	c := f.attach("c").join(10)
	c.want(values[0], values[2])

	flipIn(t, dir, "the second")
	c.want(values[1])
	f.until("the range is forgotten", func() bool { return f.keys("i/"+string(f.topic[:])+"u") == 0 })
}
