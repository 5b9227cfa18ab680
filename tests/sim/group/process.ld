/* Puts all variables of a simulated process in one contiguous block, so that a restart can reset them (process.h). */
SECTIONS {
    .data : {
        process_globals = .;
        *(.data .data.* .bss .bss.*)
        . = ALIGN(8);
        process_globals_end = .;
    }
}
