package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

// levelsMs are the delay levels that plans use.
var levelsMs = []int64{0, 1_000, 5_000, 10_000, 30_000, 60_000}

// failedPauseMs is the time for which a queue is suspended after a failed message.
const failedPauseMs = 100

// later sends delayed messages and consumes them, optionally after a number of failed tries. Its
// plan, options and notes are those of the Java peer's Later. With send-first, the consumer starts
// right after the last send.
func later(options options, history *history, leash *leash) error {
	numbers := map[string]int{"fail": 0, "max-times": 16, "retry-level": 0, "work-ms": 0, "ordered": 0, "trace": 0}
	numbers["send-first"], numbers["pause-ms"] = 0, 0
	if err := options.numbers(numbers); err != nil {
		return err
	}
	connection, err := options.connection()
	if err != nil {
		return err
	}
	plan, err := options.text("plan")
	if err != nil {
		return err
	}
	// hasFailed records a delivery, and returns whether the message must be retried.
	hasFailed := func(messages []*primitive.MessageExt, note string) bool {
		failed := false
		for _, message := range messages {
			id := readPayload(message.Body).id
			history.mark(fmt.Sprintf("%s %s %d %d", note, id, message.ReconsumeTimes, time.Now().UnixMilli()))
			failed = failed || int(message.ReconsumeTimes) < numbers["fail"]
		}
		return failed
	}
	listener := func(ctx context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		failed := hasFailed(messages, "got")
		if messages[0].ReconsumeTimes == 0 {
			leash.pause(time.Duration(numbers["work-ms"]) * time.Millisecond)
		}
		if concurrently, found := primitive.GetConcurrentlyCtx(ctx); found {
			concurrently.DelayLevelWhenNextConsume = numbers["retry-level"]
		}
		if failed {
			return consumer.ConsumeRetryLater, nil
		}
		return consumer.ConsumeSuccess, nil
	}
	orderedListener := func(ctx context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		if orderly, found := primitive.GetOrderlyCtx(ctx); found {
			orderly.SuspendCurrentQueueTimeMillis = failedPauseMs
		}
		if hasFailed(messages, "ordered") {
			return consumer.SuspendCurrentQueueAMoment, nil
		}
		return consumer.ConsumeSuccess, nil
	}
	reading := []consumer.Option{consumer.WithMaxReconsumeTimes(int32(numbers["max-times"]))}
	writing := []producer.Option{producer.WithRetry(0)}
	if numbers["trace"] != 0 {
		traces := &primitive.TraceConfig{
			Access: primitive.Local, Resolver: primitive.NewPassthroughResolver(connection.namesrvs),
			Credentials: connection.credentials,
		}
		reading = append(reading, consumer.WithTrace(traces))
		writing = append(writing, producer.WithTrace(traces))
	}
	writer, err := connection.producer("-producer", writing...)
	if err != nil {
		return err
	}
	if err := writer.Start(); err != nil {
		return err
	}
	pause := time.Duration(numbers["pause-ms"]) * time.Millisecond
	sendsFirst := numbers["send-first"] != 0
	if sendsFirst {
		if err := sendLater(writer, plan, pause, connection, history, leash); err != nil {
			return err
		}
	}
	reader, err := startReader(connection, listener, reading...)
	if err != nil {
		return err
	}
	readers := []rocketmq.PushConsumer{reader}
	if numbers["ordered"] != 0 {
		apart := connection
		apart.group += "-ordered"
		apart.process += "-ordered"
		reader, err := startReader(apart, orderedListener, append(reading, consumer.WithConsumerOrder(true))...)
		if err != nil {
			return err
		}
		readers = append(readers, reader)
	}
	history.mark("started")
	if !sendsFirst {
		if err := sendLater(writer, plan, pause, connection, history, leash); err != nil {
			return err
		}
	}
	history.mark("done")
	leash.await()
	if err := writer.Shutdown(); err != nil {
		return err
	}
	for _, reader := range readers {
		if err := reader.Shutdown(); err != nil {
			return err
		}
	}
	history.mark("stopped")
	return nil
}

func startReader(
	connection connection,
	listener func(context.Context, ...*primitive.MessageExt) (consumer.ConsumeResult, error),
	settings ...consumer.Option,
) (rocketmq.PushConsumer, error) {
	reader, err := connection.pushConsumer(settings...)
	if err != nil {
		return nil, err
	}
	everything := consumer.MessageSelector{Type: consumer.TAG, Expression: "*"}
	if err := reader.Subscribe(connection.topic, everything, listener); err != nil {
		return nil, err
	}
	return reader, reader.Start()
}

func sendLater(
	writer rocketmq.Producer, plan string, pause time.Duration, connection connection, history *history, leash *leash,
) error {
	number := 0
	for _, part := range strings.Split(plan, ",") {
		words := strings.FieldsFunc(part, func(r rune) bool { return r == '=' || r == '*' })
		if len(words) != 3 {
			return fmt.Errorf("not a part of a plan: %s", part)
		}
		value, err := strconv.ParseInt(words[1], 10, 64)
		if err != nil {
			return err
		}
		count, err := strconv.Atoi(words[2])
		if err != nil {
			return err
		}
		for n := 0; n < count && !leash.cut(); n++ {
			id := fmt.Sprintf("%s-%d", connection.process, number)
			number++
			if err := sendOneLater(writer, connection.topic, id, words[0], value, history, leash); err != nil {
				return err
			}
			leash.pause(pause)
		}
	}
	return nil
}

func sendOneLater(
	writer rocketmq.Producer, topic, id, kind string, value int64, history *history, leash *leash,
) error {
	// Keep the time of the first try, which may have been stored although its answer was lost.
	before := time.Now().UnixMilli()
	for !leash.cut() {
		message := primitive.NewMessage(topic, makePayload(id, 200).bytes).WithKeys([]string{id})
		delay := value
		switch kind {
		case "level":
			message.WithDelayTimeLevel(int(value))
			delay = levelsMs[value]
		case "sec":
			message.WithProperty("TIMER_DELAY_SEC", strconv.FormatInt(value, 10))
			delay = value * 1_000
		case "ms":
			message.WithProperty("TIMER_DELAY_MS", strconv.FormatInt(value, 10))
		case "at":
			message.WithProperty("TIMER_DELIVER_MS", strconv.FormatInt(before+value, 10))
		default:
			return fmt.Errorf("no such delay: %s", kind)
		}
		result, err := writer.SendSync(context.Background(), message)
		if err == nil && result.Status == primitive.SendOK {
			history.mark(fmt.Sprintf("sent %s %d %d %d", id, before, time.Now().UnixMilli(), delay))
			return nil
		}
		history.mark(fmt.Sprintf("failed %s %v", id, err))
		leash.pause(pauseAfterFailure)
	}
	return nil
}
