package mqtt

import (
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// firstWindow is how many messages Paho for Java takes while its application waits for a SUBACK.
const firstWindow = 10

func sendBacklog(t *testing.T, topic string, qos byte, count int) {
	backend := open(t, shared, clean(wire.V311))
	for i, payload := range series(0, count) {
		id := uint16(i + 1)
		backend.Send(packet(wire.V311, qos, id, topic, payload))
	}

	answer := byte(wire.Puback)
	if qos == 2 {
		answer = wire.Pubrec
	}
	for range count {
		backend.Want(answer)
	}
}

func (p *peer) answer(packetType, version byte, messages ...wire.Message) {
	for _, m := range messages {
		p.Send(wire.AppendAck(nil, packetType, version, m.ID, wire.Success))
	}
}

func (p *peer) wantPubrels(count int) {
	for range count {
		p.Want(wire.Pubrel)
	}
}

func TestResumedSessionGetsTenMessagesUntilItsFirstAcknowledgement(t *testing.T) {
	wiretest.InBothVersions(t, func(t *testing.T, version byte) {
		for _, qos := range []byte{1, 2} {
			for _, wasSent := range []bool{false, true} {
				t.Run(fmt.Sprintf("qos=%d,sent=%v", qos, wasSent), func(t *testing.T) {
					testFirstWindow(t, version, qos, wasSent)
				})
			}
		}
	})
}

// testFirstWindow resumes a session with a backlog. With wasSent, the first connection has left it unacknowledged.
func testFirstWindow(t *testing.T, version, qos byte, wasSent bool) {
	topic, session := name("orders"), persistent(version, name("service"))
	service := open(t, shared, session)
	service.mustSubscribe(topic, qos)
	if wasSent {
		sendBacklog(t, topic, qos, mosquittoWindow)
		service.WantMessages(false, series(0, mosquittoWindow)...)
		service.Disconnect()
	} else {
		service.Disconnect()
		sendBacklog(t, topic, qos, mosquittoWindow)
	}

	service = open(t, shared, session)
	held := service.WantMessages(false, series(0, firstWindow)...)
	service.mustSubscribe(topic, qos) // fails if a further message precedes the SUBACK

	if qos == 1 {
		service.answer(wire.Puback, version, held[0])
	} else {
		service.answer(wire.Pubrec, version, held...)
		service.wantPubrels(firstWindow)
		service.Ping()
		service.answer(wire.Pubcomp, version, held[0])
	}
	service.WantMessages(false, series(firstWindow, mosquittoWindow)...)
}

// Paho for Java queues a QoS 2 message when its PUBREL arrives. It answers by itself if it has already had the message.
func TestResentPubrelsCountAgainstTheFirstWindow(t *testing.T) {
	wiretest.InBothVersions(t, func(t *testing.T, version byte) {
		topic, session := name("orders"), persistent(version, name("service"))
		service := open(t, shared, session)
		service.mustSubscribe(topic, 2)
		sendBacklog(t, topic, 2, mosquittoWindow)
		held := service.WantMessages(false, series(0, mosquittoWindow)...)
		service.answer(wire.Pubrec, version, held...)
		service.wantPubrels(mosquittoWindow)
		service.Disconnect()
		sendBacklog(t, topic, 2, mosquittoWindow)

		service = open(t, shared, session)
		service.wantPubrels(firstWindow)
		service.mustSubscribe(topic, 2)

		for _, m := range held[:mosquittoWindow-firstWindow] {
			service.answer(wire.Pubcomp, version, m)
			service.wantPubrels(1)
			service.Ping()
		}
		service.answer(wire.Pubcomp, version, held[mosquittoWindow-firstWindow:]...)
		service.WantMessages(false, series(0, firstWindow)...)
		service.Ping()
	})
}
