/*
 * A model of deciding one height across changes of the leader, for the model checker Spin.
 *
 * The rules are those of docs/internals/protocol.md. The members 0 to 2 are correct. Member 3 is
 * Byzantine: it signs every vote, proposes every value when it leads, reports any WRITE, and
 * reports any lock that has a certificate.
 *
 * A correct member signs nothing in a regency after it has reported for a later one. Every run can
 * therefore be reordered so that the regencies happen one after another, and the model explores
 * only that order. README.md in this directory says what else the model leaves out.
 *
 * Each rule has a switch, such as -DWITHOUT_WITNESSES, that removes it. -DPROPERTY=EXPRESSION
 * checks that expression instead of all the properties below.
 */

#define CORRECT   3
#define BYZANTINE 3

/* The members vote in this many regencies, which are numbered from 1, and report for one more. */
#ifndef REGENCIES
#define REGENCIES 3
#endif

/* The Byzantine member can lead every regency, and can do all that a correct leader does. */
#define REGENCIES_OF_CORRECT_LEADERS 2

/* The two values are bits, so that a set of values is a bit mask. */
#define X   1
#define Y   2
#define ANY (X | Y)

/* A WRITE or a lock is a regency and a value in one byte, or 0 if there is none. */
#define VOTE(regency, value) (4 * (regency) + (value))
#define REGENCY_OF(vote)     ((vote) / 4)
#define VALUE_OF(vote)       ((vote) % 4)

#define MIN(a, b) ((a) < (b) -> (a) : (b))
#define MAX(a, b) ((a) > (b) -> (a) : (b))

/* What a member has promised. Its report to the next leader (STOP-DATA) is a copy. */
typedef Promises {
    byte written;
    byte lock;
    byte decision             /* The value that it knows to be decided, or 0. */
}

/* The correct members' disks. */
byte installed[CORRECT] = 1;
Promises disk[CORRECT];

/* The current regency. */
byte regency = 1;
byte leader;
byte allowed = ANY;           /* The values that some SYNC allows. Each member may get another. */
byte proposals;               /* The values that the leader has sent. */
byte writes[CORRECT];         /* The values for which each member has sent WRITE, */
byte accepts[CORRECT];        /* and ACCEPT. */
bool have_reported;
Promises report[CORRECT];

/* A correct leader. Its PROPOSE is the only message that can leave before its record is durable. */
bool has_led;                 /* It has proposed at some height since it started. */
bool has_logged_proposal;     /* Its disk has a PROPOSE of this regency, at some height. */
bool has_proposed;            /* It has proposed at this height. */
bool is_proposal_unsynced;
bool has_resigned;

/* The history of the height. */
byte certified[REGENCIES + 1]; /* The values that have a quorum of WRITEs in each regency. */
byte decided;                 /* The values that have a certificate of either kind of decision. */
byte stored;                  /* The values whose payload a correct member has stored. */

/* The Byzantine member has fallen silent, and nobody crashes or asks for a new leader any more. */
bool is_calm;

/* The Byzantine member adds its own vote, so two correct members make a quorum. */
#define BY_TWO(votes) ((votes[0] & votes[1]) | (votes[0] & votes[2]) | (votes[1] & votes[2]))
#define BY_ALL(votes) (votes[0] & votes[1] & votes[2])

#ifdef WITHOUT_UNANIMITY
#define DECIDED_BY_WRITES BY_TWO(writes)
#else
#define DECIDED_BY_WRITES BY_ALL(writes)
#endif

#define INFORMED ((disk[0].decision != 0) + (disk[1].decision != 0) + (disk[2].decision != 0))

/* --- The properties ------------------------------------------------------------------------- */

/* At most one value is decided, whether by all WRITEs or by a quorum of ACCEPTs. */
bool agreement = true;
/* After a decision, no SYNC allows another value. */
bool decision_is_bound = true;
/* If a SYNC binds a value, then a correct member has its payload. */
bool bound_is_stored = true;
/* A correct member signs nothing that is evidence against it (src/blocks/evidence.rs). */
bool no_false_evidence = true;
/* If all have written and one member has decided, the others decide without the Byzantine one. */
bool decision_spreads = true;

#ifndef PROPERTY
#define PROPERTY (agreement && decision_is_bound && bound_is_stored && no_false_evidence && \
                  decision_spreads)
#endif

/* These are goals. A counterexample to the negation of one shows that the model reaches it. */
bool decided_without_accept;
bool witnessed_over_lock;

/* Temporary values, which are only used inside one deterministic step. */
hidden byte cursor, one, other, absent, claimed_lock, claimed_write, date, witnessed, bound;
hidden Promises set[CORRECT], spare;

#define FORGETS_LOCK(member) (have_reported && accepts[member] != 0 && \
                              report[member].decision == 0 && \
                              REGENCY_OF(report[member].lock) < regency)

inline check() {
    certified[regency] = BY_TWO(writes);
    decided = decided | DECIDED_BY_WRITES | BY_TWO(accepts);

    agreement = decided != ANY;
    no_false_evidence = leader == BYZANTINE || proposals != ANY;
    for (cursor : 0 .. CORRECT - 1) {
        no_false_evidence = no_false_evidence && writes[cursor] != ANY && !FORGETS_LOCK(cursor)
    }
    assert(PROPERTY)
}

inline copy(to, from) {
    to.written = from.written;
    to.lock = from.lock;
    to.decision = from.decision
}

/* --- What a SYNC binds (src/fsm/sync.rs) ---------------------------------------------------- */

/* With four members, two of the three reports witness a value, and the earlier WRITE dates it. */
#if defined(WITHOUT_SECOND_WITNESS)
#define ARE_WITNESSES(a, b) (VALUE_OF(set[a].written) == VALUE_OF(set[b].written))
#elif defined(WITHOUT_LATER_WRITES)
#define ARE_WITNESSES(a, b) (a != b && set[a].written == set[b].written)
#else
#define ARE_WITNESSES(a, b) (a != b && VALUE_OF(set[a].written) == VALUE_OF(set[b].written))
#endif

#ifdef WITHOUT_EARLIEST_DATE
#define DATED(a, b) MAX(set[a].written, set[b].written)
#else
#define DATED(a, b) MIN(set[a].written, set[b].written)
#endif

#if defined(WITHOUT_WITNESSES)
#define WITNESSES_WIN(lock) false
#elif defined(WITHOUT_LOCK_OVER_WRITES)
#define WITNESSES_WIN(lock) (witnessed != 0)
#elif defined(WITHOUT_WRITES_OVER_LOCK)
#define WITNESSES_WIN(lock) (lock == 0)
#elif defined(WITHOUT_LOCK_WINNING_TIE)
#define WITNESSES_WIN(lock) (REGENCY_OF(witnessed) >= REGENCY_OF(lock))
#else
#define WITNESSES_WIN(lock) (REGENCY_OF(witnessed) > REGENCY_OF(lock))
#endif

#define HIGHEST_LOCK MAX(set[0].lock, MAX(set[1].lock, set[2].lock))

/* Adds the values that the three reports in `set` allow to `allowed`. */
inline settle() {
    witnessed = 0;
    for (one : 0 .. CORRECT - 1) {
        for (other : one .. CORRECT - 1) {
            date = (ARE_WITNESSES(one, other) -> DATED(one, other) : 0);
            witnessed = MAX(witnessed, date)
        }
    }

    bound = set[0].decision | set[1].decision | set[2].decision;
    if
    :: bound != 0
    :: bound == 0 && WITNESSES_WIN(HIGHEST_LOCK) ->
        bound = VALUE_OF(witnessed);
        witnessed_over_lock = witnessed_over_lock || VALUE_OF(HIGHEST_LOCK) == ANY - bound
    :: else -> bound = VALUE_OF(HIGHEST_LOCK)
    fi;

    bound_is_stored = bound_is_stored && (bound & ~stored) == 0;
    allowed = allowed | (bound == 0 -> ANY : bound)
}

#define IS_VOTE(vote) (vote == 0 || \
                       (REGENCY_OF(vote) > 0 && (VALUE_OF(vote) == X || VALUE_OF(vote) == Y)))

#ifdef WITHOUT_PROVED_LOCK
#define IS_PROVED(lock) IS_VOTE(lock)
#else
#define IS_PROVED(lock) (lock == 0 || \
                         (IS_VOTE(lock) && (certified[REGENCY_OF(lock)] & VALUE_OF(lock)) != 0))
#endif

/* Settles the reports in `set` with every report that the Byzantine member can put at `place`. */
inline settle_with_lies(place) {
    set[place].decision = 0;
    for (claimed_lock : 0 .. VOTE(regency, Y)) {
        if
        :: IS_PROVED(claimed_lock) ->
            for (claimed_write : 0 .. VOTE(regency, Y)) {
                if
                :: IS_VOTE(claimed_write) ->
                    set[place].lock = claimed_lock;
                    set[place].written = claimed_write;
                    settle()
                :: else
                fi
            }
        :: else
        fi
    }
}

/* Computes the values that the next regency allows, from every SYNC that can be made. */
inline settle_all() {
    allowed = 0;
    for (absent : 0 .. BYZANTINE) {
        for (cursor : 0 .. CORRECT - 1) {
            copy(set[cursor], report[cursor])
        }
        if
        :: absent == BYZANTINE -> settle()
        :: else -> settle_with_lies(absent)
        fi
    }

    decision_is_bound = decided == 0 || allowed == decided;
    assert(PROPERTY);
    witnessed_over_lock = false
}

/* --- A correct member (src/fsm/voting.rs) --------------------------------------------------- */

#ifdef WITHOUT_PROMISE_IN_REPORT
#define MAY_VOTE(member) true
#else
#define MAY_VOTE(member) (installed[member] <= regency)
#endif

/* A member that has decided still answers the others' ACCEPTs, by the same rules as before. */
#if defined(WITHOUT_LATE_ACCEPT)
#define MAY_ACCEPT(member) (MAY_VOTE(member) && disk[member].decision == 0)
#elif defined(WITHOUT_PROMISE_IN_LATE_ACCEPT)
#define MAY_ACCEPT(member) (MAY_VOTE(member) || disk[member].decision != 0)
#else
#define MAY_ACCEPT(member) MAY_VOTE(member)
#endif

/* The values are symmetric, so the first one that a correct member writes is called X. */
#define MAY_WRITE(member, value) (MAY_VOTE(member) && disk[member].decision == 0 && \
                                  REGENCY_OF(disk[member].written) < regency && \
                                  (proposals & allowed & value) != 0 && (stored != 0 || value == X))

#define MAY_LEAD(member)           (leader == member && !have_reported && !has_resigned)
#define MAY_PROPOSE(member, value) (MAY_LEAD(member) && !has_proposed && (allowed & value) != 0)

/*
 * Makes a member's records durable. Every message but PROPOSE waits for this, so a crash before it
 * is the same as if the member had not taken the step.
 */
inline sync(member) {
    if
    :: leader == member && is_proposal_unsynced ->
        is_proposal_unsynced = false;
        has_logged_proposal = true
    :: else
    fi
}

/* The first PROPOSE waits for its record, which tells a restarted leader that it has led. */
inline propose(member, value) {
    has_proposed = true;
    is_proposal_unsynced = true;
#ifndef WITHOUT_DURABLE_FIRST_PROPOSAL
    if
    :: !has_led -> sync(member)
    :: else
    fi;
#endif
    has_led = true;
    proposals = proposals | value;
    check()
}

inline write(member, value) {
    sync(member);
    disk[member].written = VOTE(regency, value);
    stored = stored | value;
    writes[member] = writes[member] | value;
    check()
}

/* Restarts a member. A decision is saved without a sync of its own, so it can be lost. */
inline crash(member) {
    disk[member].decision = 0;
#ifdef WITHOUT_DURABLE_WRITE
    disk[member].written = 0;
#endif
#ifdef WITHOUT_DURABLE_LOCK
    disk[member].lock = 0;
#endif

    if
    :: leader == member ->
        has_proposed = has_proposed && !is_proposal_unsynced;
        is_proposal_unsynced = false;
        has_led = false;
#ifndef WITHOUT_RESIGNATION
        has_resigned = has_logged_proposal
#endif
    :: else
    fi
}

#define IS_VOTING (leader <= BYZANTINE)
#define NOBODY    (BYZANTINE + 1)

proctype member(byte me) {
end:
    do
    /* The leader proposes at another height or at this one, and syncs at some later time. */
    :: d_step { MAY_LEAD(me) && !has_led -> has_led = true; has_logged_proposal = true }
    :: d_step { MAY_PROPOSE(me, X) -> propose(me, X) }
    :: d_step { MAY_PROPOSE(me, Y) -> propose(me, Y) }
    :: d_step { leader == me && is_proposal_unsynced -> sync(me); skip }

    :: d_step { IS_VOTING && MAY_WRITE(me, X) -> write(me, X) }
    :: d_step { IS_VOTING && MAY_WRITE(me, Y) -> write(me, Y) }

    /* It may wait for the last WRITE for any time before it locks and sends ACCEPT. */
    :: d_step {
        IS_VOTING && MAY_ACCEPT(me) && accepts[me] == 0 && BY_TWO(writes) != 0 ->
        sync(me);
        disk[me].lock = VOTE(regency, BY_TWO(writes));
        accepts[me] = BY_TWO(writes);
        check()
    }

    /* Without the Byzantine member's votes, only the ACCEPTs of all correct members decide. */
    :: d_step {
        IS_VOTING && disk[me].decision == 0 && (is_calm -> BY_ALL(accepts) : decided) != 0 ->
        disk[me].decision = decided;
        decided_without_accept = regency == 1 && (accepts[0] | accepts[1] | accepts[2]) == 0;
        check();
        decided_without_accept = false
    }

    :: d_step { IS_VOTING && !is_calm -> crash(me); skip }
    od
}

/* --- The regencies -------------------------------------------------------------------------- */

inline choose_leader() {
    if
    :: leader = BYZANTINE; proposals = ANY
    :: regency <= REGENCIES_OF_CORRECT_LEADERS -> leader = 0
    :: regency <= REGENCIES_OF_CORRECT_LEADERS && regency > 1 -> leader = 1
    :: regency <= REGENCIES_OF_CORRECT_LEADERS && regency > 1 -> leader = 2
    fi
}

/*
 * The members enter the next regency, and report to its leader. They do so together, because it
 * changes nothing if a member that has stopped voting waits for the others.
 */
inline report_all() {
    have_reported = true;
    for (cursor : 0 .. CORRECT - 1) {
        sync(cursor);
        installed[cursor] = regency + 1;
        copy(report[cursor], disk[cursor])
    }
#ifdef WITHOUT_ONE_RULE_FOR_ALL
    /* Member 0 still follows the rules of a format without unanimous decisions. */
    report[0].written = 0;
#endif
    check()
}

#define RANK(member) (1024 * disk[member].decision + 32 * disk[member].lock + disk[member].written)

/* Swaps two members if they are out of order. The members are symmetric between regencies. */
inline order(first, second) {
    if
    :: RANK(first) > RANK(second) ->
        copy(spare, disk[first]);
        copy(disk[first], disk[second]);
        copy(disk[second], spare);
        copy(spare, report[first]);
        copy(report[first], report[second]);
        copy(report[second], spare)
    :: else
    fi
}

/* Forgets the messages and the memory that no longer matter after a regency. */
inline end_regency() {
    order(0, 1);
    order(1, 2);
    order(0, 1);
    for (cursor : 0 .. CORRECT - 1) {
        writes[cursor] = 0;
        accepts[cursor] = 0
    }

    leader = NOBODY;
    allowed = 0;
    proposals = 0;
    have_reported = false;
    has_led = false;
    has_logged_proposal = false;
    has_proposed = false;
    has_resigned = false
}

inline begin_regency() {
    for (cursor : 0 .. CORRECT - 1) {
        report[cursor].written = 0;
        report[cursor].lock = 0;
        report[cursor].decision = 0
    }
    regency++
}

init {
    atomic {
        choose_leader();
        run member(0);
        run member(1);
        run member(2)
    }

end:
    do
    :: d_step { IS_VOTING && !have_reported && !is_calm -> report_all() }
    :: d_step { have_reported -> end_regency() }
    :: atomic {
        leader == NOBODY && regency <= REGENCIES ->
        d_step { settle_all(); begin_regency() }
        if
        :: regency <= REGENCIES -> choose_leader()
        :: else
        fi
    }

    /* The Byzantine member has shown its WRITE to only some members. */
    :: d_step {
        !is_calm && !have_reported && BY_ALL(writes) != 0 && INFORMED > 0 -> is_calm = true
    }
    /* Spin's `timeout` holds once no other process can take a step. */
    :: atomic {
        timeout && is_calm ->
        d_step { decision_spreads = INFORMED == CORRECT; assert(PROPERTY) }
        break
    }
    od
}
