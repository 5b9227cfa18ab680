# Read by the driver of Redis's test suite once all its procedures exist. Normally, the first unexpected error from an
# external server aborts a whole unit. With this file it aborts only one test, or one block of tests.

# In a cluster of several groups, CONFIG, DEBUG and INFO concern one node, and the tests mean the whole server. So the other
# primaries get settings and switches too, their counters are added to INFO, and DEBUG OBJECT goes to the node that has the key.
set ::moon_ports {}
if {[info exists ::env(MOON_SUITE_OTHER_PORTS)]} {set ::moon_ports $::env(MOON_SUITE_OTHER_PORTS)}
set ::moon_counters {blocked_clients total_blocking_keys total_blocking_keys_on_nokey expired_keys rdb_changes_since_last_save
    lazyfreed_objects lazyfree_pending_objects used_memory total_error_replies}

proc moon_ask_others {args} {
    set replies {}
    foreach port $::moon_ports {
        set other [redis $::host $port]
        set id [string range $other [string length ::redis::redisHandle] end]
        ::redis::moon_dispatch $id select 9
        if {![catch {::redis::moon_dispatch $id {*}$args} reply]} {lappend replies $reply}
        $other close
    }
    return $replies
}

proc moon_add_counters {info others} {
    foreach other $others {
        foreach name $::moon_counters {
            if {[regexp "\n$name:(\\d+)" $info _ own] && [regexp "\n$name:(\\d+)" $other _ more]} {
                regsub "\n$name:\\d+" $info "\n$name:[expr {$own + $more}]" info
            }
        }
        append info [join [regexp -all -inline -line {^(?:cmdstat|errorstat)_.*\n} $other] ""]
    }
    return $info
}

rename ::redis::__dispatch__ ::redis::moon_dispatch
proc ::redis::__dispatch__ {id method args} {
    if {[llength $::moon_ports] && $method in {config debug info CONFIG DEBUG INFO} && !$::redis::deferred($id)} {
        switch -regexp [string tolower "$method [lindex $args 0]"] {
            {^config (set|resetstat)|^debug (set-|pause-cron|quicklist|reload|loadaof)} {moon_ask_others $method {*}$args}
            {^debug object} {foreach reply [moon_ask_others $method {*}$args] {return $reply}}
            {^info} {return [moon_add_counters [::redis::moon_dispatch $id $method {*}$args] [moon_ask_others $method {*}$args]]}
        }
    }
    tailcall ::redis::moon_dispatch $id $method {*}$args
}

# Opens the client for a block of tests, on the database that the suite uses.
proc moon_client {} {
    set client [redis $::host $::port 0 $::tls]
    if {!$::singledb} {$client select 9}
    return $client
}

proc moon_settings {client} {
    set settings [dict create]
    foreach {name value} [$client config get *] {dict set settings $name $value}
    return $settings
}

# Clean up after a block of tests, so that the next ones do not see its leftovers.
proc moon_restore {client before} {
    foreach switch {{pause-cron 0} {set-active-expire 1} {set-disable-deny-scripts 0}} {catch {$client debug {*}$switch}}
    dict for {name value} [moon_settings $client] {
        if {[dict exists $before $name] && [dict get $before $name] ne $value} {
            catch {$client config set $name [dict get $before $name]}
        }
    }
}

proc run_external_server_test {code overrides} {
    set client [moon_client]
    set depth [llength $::servers]
    lappend ::servers [dict create host $::host port $::port client $client config [dict create port $::port] \
        pid 0 stdout /dev/null stderr /dev/null]
    catch {r flushall}
    catch {r function flush}
    catch {wait_lazyfree_done r}
    set before [moon_settings $client]
    foreach {name value} $overrides {catch {r config set $name $value}}
    if {[catch {uplevel 2 $code} error]} {
        incr ::num_failed
        send_data_packet $::test_server_fd err "BLOCK $::moon_last\n[string range $error 0 200]"
    }
    catch {[dict get [lindex $::servers $depth] client] close}
    set ::servers [lrange $::servers 0 $depth-1]
    set client [moon_client]
    moon_restore $client $before
    $client close
}

# A test that fails may leave a reply unread or a transaction open: the next one gets a fresh connection.
set ::moon_last "first test"
rename test moon_test
proc test {name args} {
    set failed $::num_failed
    set ::moon_last $name
    uplevel 1 [list moon_test $name {*}$args]
    if {$::num_failed == $failed || ![llength $::servers]} return
    set server [lindex $::servers end]
    catch {[dict get $server client] close}
    dict set server client [moon_client]
    lset ::servers end $server
}
