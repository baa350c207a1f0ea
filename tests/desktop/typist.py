"""Runs `window.py`, types a word, prints the list once it has that word, and closes the window or quits."""

import logging
import sys

import qasync
from PySide6.QtCore import Qt, QTimer
from PySide6.QtTest import QTest
from PySide6.QtWidgets import QApplication
from window import Application, main


def type_word() -> None:
    if windows := QApplication.topLevelWidgets():
        QTest.keyClicks(windows[0].entry, sys.argv[1])
        QTest.keyClick(windows[0].entry, Qt.Key_Return)
        QTest.keyClicks(windows[0].entry, "the next word")
        read_list(windows[0])
    else:
        QTimer.singleShot(10, type_word)


def read_list(window) -> None:
    names = [window.rows.item(row).text() for row in range(window.rows.count())]
    if sys.argv[1] in names:
        print(*names)
        {"close": window.close, "quit": app.quit}[sys.argv[2]]()
    else:
        QTimer.singleShot(10, lambda: read_list(window))


logging.basicConfig(stream=sys.stdout)
app = Application()
QTimer.singleShot(0, type_word)
qasync.run(main(app))
