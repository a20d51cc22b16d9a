package main

import (
	"encoding/json"
	"fmt"
	"log"
	"strconv"
	"sync"
	"time"
)

// A write leaves its second in an annotation that no other write touches for this many seconds.
const slots = 32

// A ledger finds acknowledged writes to one object that the answer to a later write lacks.
type ledger struct {
	mutex sync.Mutex
	// The second in which the last acknowledged write began, or zero.
	last int64
	// The number of writes without an acknowledgement, by the second in which they began. Such a write may still take effect much later,
	// for example when a frozen proxy resumes. It then replaces a newer second in its annotation, although no write was lost.
	unanswered map[int64]int
}

func slot(second int64) string {
	return fmt.Sprint("second-", second%slots)
}

// begin returns the patch of a write, and the function to call with the patched object. That function returns the number of lost writes.
func (l *ledger) begin(now time.Time) ([]byte, func([]byte) int) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	second, previous := now.Unix(), l.last
	if l.unanswered == nil {
		l.unanswered = map[int64]int{}
	}
	l.unanswered[second]++
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{"written":"%d",%q:"%d"}}}`, now.UnixNano(), slot(second), second)
	return patch, func(body []byte) int {
		var object struct {
			Metadata struct{ Annotations map[string]string }
		}
		if err := json.Unmarshal(body, &object); err != nil {
			log.Fatal(err)
		}
		l.mutex.Lock()
		defer l.mutex.Unlock()
		l.last = max(l.last, second)
		l.unanswered[second]--
		// A missing annotation counts as zero.
		found, _ := strconv.ParseInt(object.Metadata.Annotations[slot(previous)], 10, 64)
		if previous <= found {
			return 0
		}
		if 0 < l.unanswered[found] {
			log.Printf("a write without an answer has taken effect at least %d s late", previous-found)
			return 0
		}
		return 1
	}
}
